/** Embeddings a second of one worker with batches and of one without. They take turns, with 64 calls in flight. */
import { embedding } from './embedding.ts';
import { gateway, startWorker, textOf } from './pool.ts';

const ROUNDS = 5;
const TEXTS = 256;

const contenders = [];
for (const maxItems of [1, 32]) {
  const nodeId = `batches-of-${maxItems}`;
  const worker = await startWorker(nodeId, maxItems);
  contenders.push({ maxItems, worker, client: gateway.client(embedding, { name: nodeId }), rates: [] as number[] });
}

for (let round = 0; round < ROUNDS; round++) {
  for (const { client, rates } of contenders) {
    const startedAt = performance.now();
    let next = 0;
    const call = async (): Promise<void> => {
      while (next < TEXTS) await client.embed(textOf(next++));
    };
    await Promise.all(Array.from({ length: 64 }, call));
    rates.push((1_000 * TEXTS) / (performance.now() - startedAt));
  }
}

for (const { maxItems, worker, rates } of contenders) {
  const median = rates.sort((a, b) => a - b)[ROUNDS >> 1] ?? 0;
  console.log(`maxItems ${maxItems}: ${median.toFixed(0)} embeddings a second`);
  worker.disconnect();
}
await gateway.close();
