import assert from 'node:assert/strict';
import { IncomingMessage } from 'node:http';
import { Socket } from 'node:net';
import { describe, it } from 'node:test';
import { readBody } from '../../../../src/gateways/http/request-bodies.ts';
import { RequestMemory } from '../../../../src/gateways/http/request-memory.ts';
import { TestNetwork } from '../../../../src/testing.ts';

describe('a small body that has arrived together with its headers', () => {
  it("counts in the gateway's memory, so that a large body waits until it is released", async () => {
    const network = new TestNetwork();
    const memory = new RequestMemory(100_000, network.clock);
    const limits = { maxBodyBytes: 1_000_000, memory, runtime: network.host('gateway') };
    const small = new AbortController().signal;
    assert.equal((await readBody(arrivedRequest(60_000), small, limits)).length, 60_000);

    // Each body fits into the memory alone, but not both together.
    const large = readBody(oneChunk(70_000), new AbortController().signal, limits).then(({ length }) => length);
    assert.equal(await Promise.race([large, network.advance(1_000).then(() => 'waits')]), 'waits');
    memory.release(small);
    assert.equal(await network.run(large), 70_000);
  });
});

function arrivedRequest(bytes: number): IncomingMessage {
  const request = new IncomingMessage(new Socket());
  request.headers = { 'content-length': String(bytes) };
  request.complete = true;
  request.push(Buffer.alloc(bytes));
  request.push(null);
  return request;
}

async function* oneChunk(bytes: number): AsyncGenerator<Uint8Array> {
  yield Buffer.alloc(bytes);
}
