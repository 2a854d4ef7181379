/**
 * `npm run demo` runs the whole tutorial, prints its steps, and checks the results. With
 * `--verbose`, it also prints every line of every program. It exits with 0 only if every check
 * passed.
 */
import { stopSignal } from '../program.ts';
import { DemoOutput } from './demo-output.ts';
import { prove } from './proof.ts';
import { runStory } from './story.ts';

const USAGE = `Usage: npm run demo [-- --verbose]

  --verbose   Print every line of every program.
  --help      Print this help.`;

const flags = process.argv.slice(2);
const unknownFlag = flags.find((flag) => !['--verbose', '--help', '-h'].includes(flag));
if (unknownFlag !== undefined) {
  console.error(`❌ The demo does not know the argument ${unknownFlag}.\n\n${USAGE}`);
  process.exitCode = 2;
} else if (flags.includes('--help') || flags.includes('-h')) {
  console.log(USAGE);
} else {
  process.exitCode = await runDemo(flags.includes('--verbose'));
}

/** Runs the demo, and returns its exit code. */
async function runDemo(verbose: boolean): Promise<number> {
  const output = new DemoOutput({ verbose, colors: process.stdout.isTTY && !process.env.NO_COLOR, console });
  const signal = stopSignal();
  output.printIntroduction();
  try {
    const observations = await runStory({
      onLine: (program, text, stream) => output.addLine(program, text, stream),
      onStep: (text) => output.addStep(text),
      signal,
    });
    const proofs = prove(observations);
    output.printResults(observations, proofs);
    return proofs.every(({ holds }) => holds) ? 0 : 1;
  } catch (error) {
    // A user who pressed Ctrl+C knows why the demo ended, and does not need the log.
    if (!signal.aborted) output.printFullLog();
    console.error(`❌ The demo could not be finished: ${error instanceof Error ? error.message : String(error)}`);
    return 1;
  }
}
