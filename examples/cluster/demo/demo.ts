/** `npm run demo`: runs the whole tutorial, prints the output of every program, and checks the results. Exits with 0 only if every check passed. */
import { styleText } from 'node:util';
import { stopSignal } from '../program.ts';
import { formatProofs, formatTimes, prove } from './proof.ts';
import { runStory } from './story.ts';

const COLORS = {
  director: 'magenta',
  'worker-a': 'cyan',
  'worker-b': 'blue',
  client: 'green',
  stream: 'yellow',
} as const;
const hasColors = process.stdout.isTTY && !process.env.NO_COLOR;

try {
  const observations = await runStory({
    onLine: (program, line) => console.log(`${prefix(program)} ${line}`),
    onStep: (text) => console.log(`\n▶ ${text}`),
    signal: stopSignal(),
  });
  const proofs = prove(observations);
  console.log(`\nTimes on this machine:\n${formatTimes(observations)}`);
  console.log(`\nResults:\n${formatProofs(proofs)}`);
  const broken = proofs.filter((proof) => !proof.holds);
  for (const { what, seen, expected } of broken) console.error(`❌ ${what}: ${seen}, expected: ${expected}`);
  if (broken.length > 0) process.exitCode = 1;
} catch (error) {
  console.error(`❌ The demo could not be finished: ${error instanceof Error ? error.message : String(error)}`);
  process.exitCode = 1;
}

function prefix(program: string): string {
  const text = `${program.padEnd(8)} │`;
  const color = COLORS[program as keyof typeof COLORS];
  return hasColors && color ? styleText(color, text) : text;
}
