// A seeded workload whose callers and handlers change, reuse and transfer every byte array that they
// own. Each array's content follows from its id, so either side can tell a wrong byte.
import { z } from 'zod';
import { batched, defineService, RpcError, stream } from '../../../src/index.ts';

const part = z.object({ id: z.int(), data: z.instanceof(Uint8Array) });
export const Parts = defineService('Parts', {
  echo: { input: part, output: part, idempotent: true },
  together: { input: part, output: part },
  repeat: { input: part, output: stream(part) },
  upload: { input: [part, stream(part)], output: part },
});

/** The sizes lie around the thresholds of the pools, and are close enough to share buffers. */
const SIZES = [3, 200, 1_010, 4_096, 16_370, 17_000, 40_000, 65_530, 70_000, 300_000];

export function bytesOf(id: number): Buffer {
  return Buffer.alloc(SIZES[id % SIZES.length] + (id % 23), `${id},`);
}

export function isIntact({ id, data }): boolean {
  return bytesOf(id).equals(new Uint8Array(data.buffer));
}

/** A handler reports a wrong byte as `DATA_LOSS`, also one in a request that it has answered. */
export function partsService(sleep: (ms: number) => Promise<unknown>) {
  const kept = [];
  let runs = 0;
  function check(received) {
    kept.push(received);
    const checked = kept.length > 20 ? [received, kept.shift()] : [received];
    if (!checked.every(isIntact)) throw new RpcError('DATA_LOSS', 'A handler has found a wrong byte');
    return received;
  }
  return Parts.implement({
    async echo(received) {
      const run = ++runs;
      check(received);
      await sleep(run % 19 === 0 ? 300 : run % 3);
      if (run % 7 === 0) throw new RpcError('UNAVAILABLE', 'The database restarts');
      return received;
    },
    together: batched({ maxItems: 4, maxWaitMs: 2 }, (parts) => parts.map(check)),
    async *repeat(received) {
      yield check(received);
      yield received;
    },
    async upload(head, parts) {
      for await (const item of parts) check(item);
      return check(head);
    },
  });
}

/** The module of a `threaded` service. */
export default function load() {
  return partsService((ms) => new Promise((resolve) => setTimeout(resolve, ms)));
}

/**
 * Makes calls through `clients` from eight loops, each of which has one request and one buffer for
 * all its calls. Returns the number of responses, and a description of each fault.
 */
export async function reuseAtRandom(clients, { random, steps, sleep }) {
  const draw = (count) => Math.floor(random.next() * count);
  const [faults, kept, calls] = [[], [], []];
  let answered = 0;
  function receive(id, response) {
    answered++;
    if (response.id !== id || !isIntact(response)) faults.push(`a wrong response to ${id}`);
    const use = draw(3);
    if (use === 0) response.data.fill(0xee);
    else if (use === 1) structuredClone(response.data, { transfer: [response.data.buffer] });
    else kept.push(response);
  }
  const ways = [
    (client, request) => client.echo(request),
    (client, request) => client.echo(request),
    (client, request) => client.echo(request, { timeoutMs: 1 + draw(5) }),
    (client, request) => client.together(request),
    (client, request) => client.upload(request, [{ id: request.id + 1, data: bytesOf(request.id + 1) }]),
    async (client, request) => {
      const { id } = request;
      for await (const item of client.repeat(request)) receive(id, item);
    },
  ];
  async function loop() {
    const [request, memory] = [{}, Buffer.alloc(310_000)];
    for (let step = 0; step < steps; step++) {
      const id = draw(1_000_000);
      Object.assign(request, { id, data: memory.subarray(0, bytesOf(id).copy(memory)) });
      const call = ways[draw(ways.length)](clients[draw(clients.length)], request).then(
        (response) => response && receive(id, response),
        (error) => EXPECTED_FAILURE.test(`${error.code} ${error.message}`) || faults.push(`${id}: ${error.message}`),
      );
      calls.push(call);
      await [undefined, sleep(draw(4)), call][draw(3)];
      if (draw(2) === 0) memory[draw(request.data.length)] ^= 1;
      if (draw(2) === 0) await sleep(draw(4));
    }
  }
  await Promise.all(Array.from({ length: 8 }, loop));
  await Promise.all(calls);
  for (const response of kept) if (!isIntact(response)) faults.push(`the response to ${response.id} was overwritten`);
  return { answered, faults };
}

const EXPECTED_FAILURE = /^(?:DEADLINE_EXCEEDED|UNAVAILABLE|RESOURCE_EXHAUSTED)|changed while an interceptor waited/u;
