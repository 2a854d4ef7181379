import assert from 'node:assert/strict';
import { Duplex, PassThrough } from 'node:stream';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import { Server } from '../../../../src/node/server.ts';
import type { Interceptor } from '../../../../src/rpc/calls/intercepted-call.ts';
import { Client } from '../../../../src/rpc/client/client.ts';
import { responsesOf } from '../../../../src/rpc/streams/iteration.ts';
import { TestNetwork } from '../../../../src/testing.ts';
import { countBytes } from '../../../support/stream-handlers.ts';

const EMPTY = Buffer.alloc(0);
const download = rawMethod('Files.download', 'serverStreaming');
const upload = rawMethod('Files.upload', 'clientStreaming');
const passing: Interceptor = (next) => next;

describe('a stream of Node.js that a handler returns', () => {
  for (const [what, interceptors, waitMs] of [
    ['at once, behind an interceptor', [passing], 0],
    ['while it is quiet', [], 100],
  ] as const) {
    it(`is destroyed if its call is cancelled ${what}, and may fail then`, async () => {
      const { network, client, opened } = await started(interceptors);
      await network.run(client.methods());
      const items = client.stream(download, EMPTY);
      if (waitMs > 0) await network.advance(waitMs);
      await items.return?.();
      await network.advance(100);
      assert.equal(opened[0]?.destroyed, true);
      opened[0]?.emit('error', new Error('no such file'));
    });
  }

  it('is destroyed if an interceptor drops it', async () => {
    const dropping: Interceptor = (next) => (call) =>
      next(call).then(() => Promise.reject(new RpcError('ABORTED', 'no')));
    const { network, client, opened } = await started([dropping]);
    await assert.rejects(network.run(client.stream(download, EMPTY).next()), { code: 'ABORTED' });
    assert.equal(opened[0]?.destroyed, true);
  });
});

describe('a stream of Node.js with requests', () => {
  it('fails its call, and not the process, if it fails before the client is connected', async () => {
    const { network, client } = await started([]);
    const missing = new PassThrough().destroy(new Error('no such file'));
    await assert.rejects(network.run(client.unary(upload, missing)), { code: 'CANCELLED', message: /no such file/ });
  });

  it('fails its call too if it reports an error then, and goes on', async () => {
    const { network, client } = await started([]);
    const lossy = new PassThrough();
    const call = client.unary(upload, lossy);
    lossy.emit('error', new Error('a chunk was lost'));
    lossy.end('the rest');
    await assert.rejects(network.run(call), { code: 'CANCELLED', message: /a chunk was lost/ });
  });

  it('stays open when its call ends, if it is a socket, which may get the response', async () => {
    const { network, client } = await started([]);
    const socket = new Duplex({ read: () => undefined });
    await assert.rejects(network.run(client.unary(upload, socket, { timeoutMs: 500 })), { code: 'DEADLINE_EXCEEDED' });
    assert.equal(socket.destroyed, false);
  });

  it('is destroyed when its call ends, also while it is quiet', async () => {
    const { network, client } = await started([]);
    const file = new PassThrough();
    await assert.rejects(network.run(client.unary(upload, file, { timeoutMs: 500 })), { code: 'DEADLINE_EXCEEDED' });
    assert.equal(file.destroyed, true);
  });
});

describe('what a handler returns', () => {
  it('is not destroyed after its end, because it may share its file with others', async () => {
    const range = new PassThrough({ autoDestroy: false }).end('all');
    const responses = responsesOf(range.setEncoding('utf8'));
    while (!(await responses.next()).done);
    await responses.return?.();
    assert.equal(range.destroyed, false);
  });

  it('is cancelled and unlocked if it is a quiet web stream', async (t) => {
    const cancel = t.mock.fn();
    const stream = new ReadableStream({ cancel });
    const responses = responsesOf(stream);
    await Promise.all([responses.next(), responses.return?.()]);
    assert.deepEqual([cancel.mock.callCount(), stream.locked], [1, false]);
    assert.equal((await responses.next()).done, true);
  });
});

async function started(
  interceptors: readonly Interceptor[],
): Promise<{ network: TestNetwork; client: Client; opened: PassThrough[] }> {
  const network = new TestNetwork({ latencyMs: 1 });
  const opened: PassThrough[] = [];
  const server = new Server({ cert: 'cert', key: 'key', runtime: network.host('server'), interceptors });
  server.registerMethod({
    kind: 'serverStreaming',
    method: download,
    handle: () => opened[opened.push(new PassThrough()) - 1] as PassThrough,
  });
  server.registerMethod({ kind: 'clientStreaming', method: upload, handle: countBytes });
  await network.run(server.listen('server:1'));
  return { network, opened, client: new Client('server:1', { runtime: network.host('client') }) };
}
