import { type Observations, TASK_DONE, TASK_SENT, TOKEN } from './story.ts';

/** One thing that the demo checks, and the result. */
export interface Proof {
  readonly what: string;
  readonly seen: string;
  readonly expected: string;
  readonly holds: boolean;
}

/** Compares the results with the expected ones. */
export function prove(observations: Observations): readonly Proof[] {
  const sent = new Set(observations.taskLines.flatMap(({ text }) => TASK_SENT.exec(text)?.[1] ?? []));
  const done = observations.taskLines.flatMap(({ text }) => TASK_DONE.exec(text)?.[1] ?? []);
  const doneOnce = new Set(done);
  const lost = [...sent].filter((taskId) => !doneOnce.has(taskId)).length;
  const workers = new Set(observations.taskLines.flatMap(({ text }) => TASK_DONE.exec(text)?.[2] ?? []));
  const tokens = observations.tokenLines.flatMap(({ text }) => TOKEN.exec(text)?.[1] ?? []).map(Number);
  const disorder = tokens.findIndex((sequence, index) => sequence !== index + 1);
  const failures = observations.failuresAfterInterrupt;
  return [
    atLeast('tasks sent', sent.size, 30),
    exactly('tasks completed', done.length, sent.size),
    exactly('tasks lost', lost, 0),
    exactly('workers that completed tasks', workers.size, 2),
    poolSizes(observations.poolSizes),
    {
      what: 'failed calls while the other worker shut down',
      seen: failures[0] ?? '0',
      expected: '0',
      holds: failures.length === 0,
    },
    exactly('exit code of the worker that shut down', observations.interruptedExit, 0),
    exactly('what the director reported about it', observations.interruptedLeft ? 'left' : 'failed', 'left'),
    {
      what: 'streamed tokens',
      seen: disorder === -1 ? `${tokens.length}, in order` : `token ${tokens[disorder]} as number ${disorder + 1}`,
      expected: 'at least 20, in order',
      holds: disorder === -1 && tokens.length >= 20,
    },
  ];
}

/** The table of checks. */
export function formatProofs(proofs: readonly Proof[]): string {
  const width = (column: 'what' | 'seen'): number => Math.max(...proofs.map((proof) => proof[column].length));
  const [whatWidth, seenWidth] = [width('what'), width('seen')];
  return proofs
    .map(
      ({ what, seen, expected, holds }) =>
        `${holds ? '✅' : '❌'} ${what.padEnd(whatWidth)}   ${seen.padStart(seenWidth)}   (expected: ${expected})`,
    )
    .join('\n');
}

/** The table of times. They depend on the machine, so the demo does not judge them. */
export function formatTimes(observations: Observations): string {
  const times = [
    ['from killing a worker to the next completed task', observations.killToNextTaskMs],
    ['from killing it to its removal from the pool', observations.killToReportMs],
    ['from restarting it to its return to the pool', observations.restartToPoolMs],
  ] as const;
  return times.map(([what, ms]) => `${ms.toFixed(0).padStart(7)} ms ${what}`).join('\n');
}

/** The pool grows to two, shrinks when a worker is killed, grows when it is back, and shrinks when the other one leaves. */
function poolSizes(sizes: readonly number[]): Proof {
  const changes = sizes.filter((size, index) => size !== sizes[index - 1]);
  // The pool is empty before the story begins, and after it has ended.
  const seen = changes.join(' ').replace(/^0 | 0$/g, '');
  // Other sizes may come between: a worker that stalls for seconds drops out of the pool and returns.
  return { what: 'sizes of the pool', seen, expected: '1 2 1 2 1', holds: /2.*1.*2.*1$/.test(seen) };
}

function exactly<T extends number | string>(what: string, seen: T, expected: T): Proof {
  return { what, seen: String(seen), expected: String(expected), holds: seen === expected };
}

function atLeast(what: string, seen: number, expected: number): Proof {
  return { what, seen: String(seen), expected: `at least ${expected}`, holds: seen >= expected };
}
