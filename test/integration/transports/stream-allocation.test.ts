// Needs its own process: it counts what the process allocates.
import assert from 'node:assert/strict';
import { describe, it, type TestContext } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { Client, createDevelopmentCertificates, rawMethod, Server } from '../../../src/index.ts';
import { NEEDS_QUIC } from '../../support/transport-by-name.ts';

const download = rawMethod('Files.download', 'serverStreaming');
const { ca, node } = await createDevelopmentCertificates();

for (const transport of ['quic', 'tls'] as const) {
  describe(`the large chunks of a stream over ${transport}`, transport === 'quic' ? NEEDS_QUIC : {}, () => {
    // Smaller chunks would add the copies of the sender, which runs in this process too.
    for (const [what, sizes] of [
      ['one size', Array<number>(48).fill(65_536)],
      ['varying sizes', Array.from({ length: 32 }, (_, i) => 65_536 + ((i * 30_011) % 100_000))],
    ] as const) {
      for (const isSlow of [false, true]) {
        it(`are allocated about once: ${what}, ${isSlow ? 'slow' : 'fast'} reader`, async (t) => {
          const connect = await serve(t, transport, sizes);
          const client = await connect();
          const readAll = async (): Promise<number> => {
            let bytes = 0;
            for await (const chunk of client.stream(download, Buffer.of(0))) {
              bytes += chunk.length;
              if (isSlow) await nextTurn();
            }
            return bytes;
          };
          await readAll();
          const allocatedBytes = countAllocations(t);
          const receivedBytes = await readAll();
          assert.ok(
            allocatedBytes() <= receivedBytes * 1.4,
            `${allocatedBytes()} bytes were allocated for ${receivedBytes}`,
          );
        });
      }
    }

    for (const isTransferred of [false, true]) {
      it(`have buffers with nothing else in them, on two connections${isTransferred ? ', and can be transferred' : ''}`, async (t) => {
        const sizes = Array.from({ length: 20 }, (_, i) => 16_385 + ((i * 30_011) % 200_000));
        const connect = await serve(t, transport, sizes);
        const keepAll = async (firstByte: number, isSlow: boolean): Promise<void> => {
          const buffers: ArrayBuffer[] = [];
          for await (const chunk of (await connect()).stream(download, Buffer.of(firstByte))) {
            const buffer = chunk.buffer as ArrayBuffer;
            buffers.push(isTransferred ? structuredClone(buffer, { transfer: [buffer] }) : buffer);
            assert.equal(chunk.length === 0, isTransferred);
            if (isSlow) await nextTurn();
          }
          assert.equal(buffers.length, sizes.length);
          for (const [i, size] of sizes.entries()) {
            assert.ok(Buffer.from(buffers[i] as ArrayBuffer).equals(Buffer.alloc(size, firstByte + i)), `chunk ${i}`);
          }
        };
        await Promise.all([keepAll(1, false), keepAll(101, true)]);
      });
    }
  });
}

/** Serves chunks of these sizes, filled with the request's byte plus their index. Returns a function that connects. */
async function serve(
  t: TestContext,
  transport: 'quic' | 'tls',
  sizes: readonly number[],
): Promise<() => Promise<Client>> {
  const server = new Server({ cert: node.cert, key: node.key, transport });
  server.registerMethod({
    kind: 'serverStreaming',
    method: download,
    handle: (request: Uint8Array) => sizes.map((size, i) => new Uint8Array(size).fill((request[0] as number) + i)),
  });
  const address = await server.listen('127.0.0.1:0');
  t.after(() => server.close());
  return async () => {
    const client = await Client.connect(address, { ca: ca.cert, transport });
    t.after(() => client.close());
    return client;
  };
}

/** Returns a function that says how many bytes of buffers were allocated since this call. */
function countAllocations(t: TestContext): () => number {
  const slow = t.mock.method(Buffer, 'allocUnsafeSlow').mock;
  const from = t.mock.method(Buffer, 'from').mock;
  return () => {
    const copies = from.calls.filter((call) => ArrayBuffer.isView(call.arguments[0]));
    return [...slow.calls, ...copies].reduce((sum, { result }) => sum + (result as Buffer).length, 0);
  };
}
