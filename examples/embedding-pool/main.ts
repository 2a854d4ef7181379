/** Two workers embed texts. One is killed, no call fails, and the vectors are those of the model called directly. */
import { embedding } from './embedding.ts';
import { loadEncoder } from './encoder.ts';

// First, so that the workers find the model in the cache.
const encode = await loadEncoder().catch((error: Error) => {
  if (!/fetch failed|huggingface\.co/.test(error.message)) throw error;
  console.error(`The model could not be downloaded: ${error.message}`);
  process.exit(2);
});

const { gateway, startWorker, textOf } = await import('./pool.ts');
const [victim, survivor] = await Promise.all([startWorker('worker-1', 32), startWorker('worker-2', 32)]);
console.log('2 workers have loaded the model');

const client = gateway.client(embedding);
const texts = Array.from({ length: 400 }, (_, index) => textOf(index));
let done = 0;
const vectors = await Promise.all(
  texts.map(async (text) => {
    const vector = await client.embed(text, { timeoutMs: 120_000 });
    if (++done === 100 && victim.kill('SIGKILL')) console.log('killed worker-1 after 100 texts');
    return vector;
  }),
);
console.log(`${vectors.length} vectors of ${vectors[0]?.length} numbers`);

let equal = 0;
for (const [index, text] of texts.entries()) {
  const [expected = []] = await encode([text]);
  const vector = vectors[index] ?? [];
  if (vector.length === expected.length && vector.every((value, at) => Math.abs(value - (expected[at] ?? 0)) < 1e-5))
    equal++;
}
console.log(`${equal} equal those of the model called directly`);
if (equal < texts.length) process.exitCode = 1;

survivor.disconnect();
await gateway.close();
