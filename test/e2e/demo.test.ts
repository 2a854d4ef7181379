import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { readdirSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { before, describe, test } from 'node:test';
import { DemoOutput } from '../../examples/cluster/demo/demo-output.ts';
import { ProgramProcess } from '../../examples/cluster/demo/program-process.ts';
import { formatProofs, formatTimes, type Proof, prove } from '../../examples/cluster/demo/proof.ts';
import { type Observations, runStory } from '../../examples/cluster/demo/story.ts';

describe('the story of the demo, with real processes', () => {
  let proofs: readonly Proof[] = [];
  const printed: string[] = [];

  before(async () => {
    const observations = await runStory({
      onLine: (program, line) => printed.push(`${program} ${line}`),
      onStep: (text) => printed.push(`▶ ${text}`),
      signal: new AbortController().signal,
    }).catch((error: unknown) => assert.fail(`${error}\n${printed.join('\n')}`));
    proofs = prove(observations);
  });

  const checks = [
    'tasks sent',
    'tasks completed',
    'tasks lost',
    'workers that completed tasks',
    'sizes of the pool',
    'failed calls while the other worker shut down',
    'exit code of the worker that shut down',
    'what the director reported about it',
    'streamed tokens',
  ];
  for (const check of checks) {
    test(`it shows the expected result of: ${check}`, () => {
      const proof = proofs.find(({ what }) => what === check);
      assert.ok(proof?.holds, `${JSON.stringify(proof)}\n${printed.join('\n')}`);
    });
  }

  test('it checks nothing that is not tested here', () => {
    assert.deepEqual(
      proofs.map(({ what }) => what),
      checks,
    );
  });
});

describe('the proofs of the demo', () => {
  const good: Observations = {
    taskLines: tasks(40, (number) => (number <= 20 ? 'worker-a' : 'worker-b')),
    tokenLines: tokens(1, 30),
    poolSizes: [1, 2, 2, 1, 2, 1, 0],
    killToNextTaskMs: 1_400,
    killToReportMs: 6_000,
    restartToPoolMs: 900,
    failuresAfterInterrupt: [],
    interruptedExit: 0,
    interruptedLeft: true,
  };

  test('all hold when everything went well', () => {
    assert.deepEqual(brokenBy({}), []);
  });

  test('all hold on a slow machine, whose times are printed', () => {
    const slow = {
      killToNextTaskMs: 20_000.4,
      killToReportMs: 40_000,
      restartToPoolMs: 60_000,
      poolSizes: [1, 2, 1, 0, 1, 2, 1, 0],
    };
    assert.deepEqual(brokenBy(slow), []);
    assert.match(
      formatTimes({ ...good, ...slow }),
      /20000 ms .*next completed task\n +40000 ms .*removal.*\n +60000 ms .*return/,
    );
  });

  const cases: readonly [string, Partial<Observations>, readonly string[]][] = [
    [
      'a task that was sent and never done',
      { taskLines: [...good.taskLines, ...lines('📤 Sending task: task-41')] },
      ['tasks completed', 'tasks lost'],
    ],
    [
      'a task that was done twice',
      { taskLines: [...good.taskLines, ...lines('✅ Task task-40 completed by worker: worker-b')] },
      ['tasks completed'],
    ],
    ['a client that hardly worked', { taskLines: tasks(12, (number) => `worker-${number % 2}`) }, ['tasks sent']],
    [
      'a client that never changed its worker',
      { taskLines: tasks(40, () => 'worker-a') },
      ['workers that completed tasks'],
    ],
    ['a worker that never returned', { poolSizes: [1, 2, 1, 0] }, ['sizes of the pool']],
    ['a pool that never shrank', { poolSizes: [1, 2] }, ['sizes of the pool']],
    [
      'a failed call after SIGINT',
      { failuresAfterInterrupt: ['⚠️  Worker failed'] },
      ['failed calls while the other worker shut down'],
    ],
    ['a worker that SIGINT killed', { interruptedExit: 'SIGINT' }, ['exit code of the worker that shut down']],
    ['a worker that did not say goodbye', { interruptedLeft: false }, ['what the director reported about it']],
    ['a token left out', { tokenLines: [...tokens(1, 15), ...tokens(17, 30)] }, ['streamed tokens']],
    ['a token seen twice', { tokenLines: [...tokens(1, 15), ...tokens(15, 30)] }, ['streamed tokens']],
    ['a short stream', { tokenLines: tokens(1, 19) }, ['streamed tokens']],
  ];
  for (const [name, change, broken] of cases) {
    test(`do not hold after ${name}`, () => {
      assert.deepEqual(brokenBy(change), broken);
    });
  }

  test('are marked in the table', () => {
    const table = formatProofs(prove({ ...good, poolSizes: [1, 2, 1] }));
    assert.equal(table.match(/^✅/gm)?.length, 8);
    assert.match(table, /^❌ sizes of the pool .* 1 2 1 .*expected: 1 2 1 2 1/m);
  });

  test('a failed check prints the lines that were left out, and then the results', () => {
    const printed: string[] = [];
    const print = (text: string): void => void printed.push(text);
    const output = new DemoOutput({ verbose: false, colors: false, console: { log: print, error: print } });
    output.addLine('client', '📤 Sending task: task-41', 'stdout');
    output.printResults(good, prove(good));
    assert.doesNotMatch(printed.splice(0).join('\n'), /task-41/);
    const bad = { ...good, interruptedLeft: false };
    output.printResults(bad, prove(bad));
    assert.match(printed.join('\n'), /Sending task: task-41.*Results:.*failed, expected: left$/s);
  });

  function brokenBy(change: Partial<Observations>): string[] {
    return prove({ ...good, ...change })
      .filter(({ holds }) => !holds)
      .map(({ what }) => what);
  }
});

describe('the output of the demo', () => {
  test('a successful demo prints its steps, the failover and its results in at most 70 lines', () => {
    const { status, stdout, stderr } = runDemo([]);
    assert.equal(status, 0, stdout + stderr);
    assert.ok(stdout.trimEnd().split('\n').length <= 70, stdout);
    assert.match(stdout, /npm run demo -- --verbose/);
    // The kill can come between two tasks. No call fails then, so the client prints no warning.
    assert.match(
      stdout,
      /▶ killing .*client {3}│ 🔄 returning to director.*✅ Task \S+ completed.*▶ starting .*▶ stopping worker-.*Results:/s,
    );
    assert.match(stdout, /💀 Node worker-[ab] failed/);
    assert.equal(stdout.match(/^✅ .*\(expected: /gm)?.length, 9);
  });

  test("the short output includes a client's warning about a failed worker", () => {
    const printed: string[] = [];
    const print = (text: string): void => void printed.push(text);
    const output = new DemoOutput({ verbose: false, colors: false, console: { log: print, error: print } });
    output.addLine('client', '📤 Sending task: task-17', 'stdout');
    output.addLine('client', '⚠️  Worker failed: The connection ended - returning to director', 'stdout');
    assert.deepEqual(printed, ['client   │ ⚠️  Worker failed: The connection ended - returning to director']);
  });

  // The client refuses this setting, so the demo fails as soon as it has started the clients.
  const wrongSetting = { TASK_COUNT: 'many' };

  test('a program that fails has its error printed at once, and the full log follows', () => {
    const { status, stdout, stderr } = runDemo([], wrongSetting);
    assert.equal(status, 1);
    assert.match(stdout, /client {3}│ ❌ .*TASK_COUNT.*The demo failed\..*director │ 🎯 Starting Director/s);
    assert.match(stderr, /The demo could not be finished: client ended with 1/);
  });

  test('the flag --verbose prints each line once, as it arrives', () => {
    const { stdout } = runDemo(['--verbose'], wrongSetting);
    assert.match(stdout, /^\n▶ making certificates\n\n▶ starting a director and two workers\ndirector │ 🎯 /);
    assert.equal(stdout.match(/Starting Director/g)?.length, 1);
  });

  test('an unknown flag gets an error that names it and lists the known flags', () => {
    const { status, stdout, stderr } = runDemo(['--verbos']);
    assert.deepEqual({ status, stdout }, { status: 2, stdout: '' });
    assert.match(stderr, /does not know the argument --verbos\..*--verbose/s);
  });

  function runDemo(flags: readonly string[], environment: Readonly<Record<string, string>> = {}) {
    return spawnSync(process.execPath, ['--import', 'tsx', 'examples/cluster/demo/demo.ts', ...flags], {
      cwd: join(import.meta.dirname, '../..'),
      env: { ...process.env, ...environment },
      encoding: 'utf8',
      timeout: 240_000,
    });
  }
});

test('a demo that is stopped with Ctrl+C leaves no process and no file behind and does not claim success', async () => {
  // A folder of its own for its files: another demo may run on this machine.
  const temporary = await mkdtemp(join(tmpdir(), 'rpcnet-demo-test-'));
  const demo = new ProgramProcess({ name: 'demo', file: 'demo/demo.ts', environment: { TMPDIR: temporary } });
  try {
    await demo.waitForLine(/client {3}│ ✅ Task/);
    const children = childrenOf(demo.pid);
    assert.equal(children.length, 5);
    assert.equal(demoFolders(temporary).length, 1);
    demo.kill('SIGINT');
    await demo.ended;
    assert.equal(demo.end, 1);
    assert.match(demo.lines.at(-1)?.text ?? '', /^❌ The demo could not be finished: Stopped while waiting/);
    assert.ok(!demo.lines.some(({ text }) => text.includes('The demo failed')));
    for (const pid of children) assert.throws(() => process.kill(pid, 0), { code: 'ESRCH' });
    assert.deepEqual(demoFolders(temporary), []);
  } finally {
    if (demo.end === undefined) demo.kill('SIGTERM');
    await demo.ended;
    await rm(temporary, { recursive: true, force: true });
  }
});

/** The programs of the tutorial that a process has started. tsx may have a compiler running beside them. */
function childrenOf(parent: number | undefined): number[] {
  const rows = execFileSync('ps', ['-A', '-o', 'ppid=,pid=,args='], { encoding: 'utf8' }).split('\n');
  return rows.flatMap((row) => {
    const [, ppid, pid, command = ''] = /^\s*(\d+)\s+(\d+)\s+(.*)$/.exec(row) ?? [];
    return Number(ppid) === parent && command.includes('examples/cluster/') ? [Number(pid)] : [];
  });
}

function demoFolders(temporary: string): string[] {
  return readdirSync(temporary).filter((name) => name.startsWith('rpcnet-demo-'));
}

function lines(...texts: readonly string[]): Observations['taskLines'] {
  return texts.map((text) => ({ atMs: 0, text, stream: 'stdout' }));
}

function tasks(count: number, workerOf: (number: number) => string): Observations['taskLines'] {
  const numbers = Array.from({ length: count }, (_, index) => index + 1);
  return lines(
    ...numbers.flatMap((number) => [
      `📤 Sending task: task-${number}`,
      `✅ Task task-${number} completed by worker: ${workerOf(number)}`,
    ]),
  );
}

function tokens(first: number, last: number): Observations['tokenLines'] {
  const numbers = Array.from({ length: last - first + 1 }, (_, index) => first + index);
  return lines(
    ...numbers.map((number) => `📦 received token (sequence=${number}, text="token-${number}", total=${number})`),
  );
}
