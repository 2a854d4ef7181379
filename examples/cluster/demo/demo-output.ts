import { styleText } from 'node:util';
import type { PrintedLine } from './program-process.ts';
import { formatProofs, formatTimes, type Proof } from './proof.ts';
import { FAILURE, type Observations, TASK_DONE, TOKEN } from './story.ts';

/** The options of {@link DemoOutput}. */
export interface DemoOutputOptions {
  /** Whether every line of every program is printed as it arrives. */
  readonly verbose: boolean;
  /** Whether the name of each program is printed in its own color. */
  readonly colors: boolean;
  readonly console: Pick<Console, 'log' | 'error'>;
}

/**
 * Decides what the demo prints. By default, it prints the steps, the changes in the cluster, the
 * failovers of the clients, and everything that a program writes to standard error. It keeps the
 * other lines, and prints them if the demo fails.
 */
export class DemoOutput {
  readonly #options: DemoOutputOptions;
  readonly #fullLog: string[] = [];
  /** The clients that have been assigned a worker, and have not received a result from it yet. */
  readonly #reassignedClients = new Set<string>();
  #lastPoolStatus = '';

  constructor(options: DemoOutputOptions) {
    this.#options = options;
  }

  /** Tells the reader what the demo does, and that most lines are left out. */
  printIntroduction(): void {
    if (!this.#options.verbose) this.#options.console.log(INTRODUCTION);
  }

  /** Prints the step that the demo takes next. */
  addStep(text: string): void {
    const line = `\n▶ ${text}`;
    this.#fullLog.push(line);
    this.#options.console.log(line);
  }

  /** Records a line of a program, and prints it if the reader needs it to follow the demo. */
  addLine(program: string, text: string, stream: PrintedLine['stream']): void {
    const line = `${this.#prefix(program)} ${text}`;
    this.#fullLog.push(line);
    if (this.#options.verbose || stream === 'stderr' || this.#selectLine(program, text))
      this.#options.console.log(line);
  }

  /** Prints the times and the checks. If a check failed, the full log comes before them. */
  printResults(observations: Observations, proofs: readonly Proof[]): void {
    const { console } = this.#options;
    const failedProofs = proofs.filter(({ holds }) => !holds);
    if (failedProofs.length > 0) this.printFullLog();
    console.log(`\nTimes on this machine:\n${formatTimes(observations)}`);
    console.log(`\nResults:\n${formatProofs(proofs)}`);
    for (const { what, seen, expected } of failedProofs) console.error(`❌ ${what}: ${seen}, expected: ${expected}`);
  }

  /** Prints all steps and lines so far, unless `verbose` has already printed them. */
  printFullLog(): void {
    const { verbose, console } = this.#options;
    if (!verbose)
      console.log(`\nThe demo failed. This is the full output of its programs:\n${this.#fullLog.join('\n')}\n`);
  }

  /** Returns whether a line belongs in the short output. The result depends on earlier lines. */
  #selectLine(program: string, text: string): boolean {
    if (program === 'director') {
      if (!POOL_STATUS.test(text)) return NODE_EVENT.test(text);
      // The director repeats its status every 10 seconds, even if nothing has changed.
      const hasChanged = text !== this.#lastPoolStatus;
      this.#lastPoolStatus = text;
      return hasChanged;
    }
    if (ASSIGNMENT.test(text)) this.#reassignedClients.add(program);
    // The first result from each new worker shows that the client continues where it stopped.
    if (TASK_DONE.test(text) || TOKEN.test(text)) return this.#reassignedClients.delete(program);
    return FAILURE.test(text) || CLIENT_EVENT.test(text);
  }

  #prefix(program: string): string {
    const text = `${program.padEnd(8)} │`;
    const color = COLORS[program as keyof typeof COLORS];
    return this.#options.colors && color ? styleText(color, text) : text;
  }
}

const INTRODUCTION = `This demo kills one worker and shuts down another while two clients call them.
A director tells the clients which worker to use. No task or token may be lost.
Only the main events are shown. To see every line, run: npm run demo -- --verbose`;

const POOL_STATUS = /^📊 Worker pool status/;
const NODE_EVENT = /^\S+ Node \S+ (joined|recovered|left|failed)/;
const ASSIGNMENT = /^🔀 Director assigned worker/;
const CLIENT_EVENT = /^(🔄 returning to director|🏁)/;

const COLORS = {
  director: 'magenta',
  'worker-a': 'cyan',
  'worker-b': 'blue',
  client: 'green',
  stream: 'yellow',
} as const;
