import assert from 'node:assert/strict';
import { Readable } from 'node:stream';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { RpcError } from '../../../src/base/errors/rpc-error.ts';
import { Deferred } from '../../../src/base/util/wait.ts';
import { splitFiles, uploadLayoutOf } from '../../../src/cli/calls/read-upload.ts';
import { joinCluster } from '../../../src/cluster.ts';
import { Server } from '../../../src/node/server.ts';
import type { Interceptor } from '../../../src/rpc/calls/intercepted-call.ts';
import { intercept } from '../../../src/rpc/client/channel-interceptors.ts';
import { Client } from '../../../src/rpc/client/client.ts';
import { defineService, stream } from '../../../src/rpc/services/defined-service.ts';
import { TestNetwork } from '../../../src/testing.ts';
import { MediaClient, mediaMethods, mediaService } from '../../golden/codegen/generated/media/index.ts';

const input = [z.object({ format: z.string().max(5).default('mp3') }), stream(z.instanceof(Uint8Array))] as const;
const files = defineService('FileService', {
  store: { input, output: z.string(), idempotent: true },
  convert: { input, output: stream(z.string()), idempotent: true },
});
const bytes = (text: string): Uint8Array<ArrayBuffer> => new TextEncoder().encode(text);

async function* film(): AsyncGenerator<Uint8Array<ArrayBuffer>> {
  yield* [bytes('fi'), bytes('lm')];
}

async function all<T>(items: AsyncIterable<T>): Promise<T[]> {
  const list: T[] = [];
  for await (const item of items) list.push(item);
  return list;
}

/** `onChunk` gets the number of the run. */
function services(runs: string[], onChunk: (run: number) => Promise<void> | undefined = () => undefined) {
  const store = async ({ format }: { format: string }, file: AsyncIterable<Uint8Array>): Promise<string> => {
    const run = runs.push(format);
    let text = '';
    for await (const chunk of file) {
      await onChunk(run);
      text += Buffer.from(chunk).toString();
    }
    return `${text}.${format}`;
  };
  async function* convert(settings: { format: string }, file: AsyncIterable<Uint8Array>): AsyncGenerator<string> {
    yield await store(settings, file);
  }
  const media = mediaService({
    convert: (settings, _note, file) => convert(settings, file),
    store: async (name, lines) => `${name}: ${await all(lines)}`,
  });
  return [files.implement({ store, convert }), media];
}

async function direct(interceptors: Interceptor[] = []) {
  const network = new TestNetwork();
  const runs: string[] = [];
  const server = new Server({ cert: 'cert', key: 'key', runtime: network.host('server'), interceptors });
  for (const service of services(runs)) server.register(service);
  await network.run(server.listen('server:4000'));
  const client = new Client('server:4000', { runtime: network.host('client') });
  return { network, runs, client, caller: files.client(client) };
}

/** The worker of the first run crashes at its first chunk. */
async function pool() {
  const network = new TestNetwork();
  const runs: string[] = [];
  const node = await network.run(
    joinCluster({ nodeId: 'caller', listen: 'caller:4001', runtime: network.host('caller') }),
  );
  for (const nodeId of ['one', 'two']) {
    const crashing = services(runs, (run) => (run === 1 ? new Promise(() => network.crash(nodeId)) : undefined));
    const options = { nodeId, seeds: ['caller:4001'], tags: { role: 'worker' }, services: crashing };
    await network.run(joinCluster({ ...options, runtime: network.host(nodeId) }));
  }
  const channel = node.workers.channel('role=worker');
  return { network, runs, node, channel, caller: files.client(channel) };
}

describe('a stream beside other parameters', () => {
  it('reaches the handler with them, validated', async () => {
    const { network, client, caller } = await direct();
    const media = new MediaClient(client);
    assert.equal(await network.run(caller.store({}, film())), 'film.mp3');
    assert.equal(await network.run(caller.store({}, [])), '.mp3');
    assert.equal(await network.run(media.store('a', ['b', 'c'])), 'a: b,c');
    assert.deepEqual(await network.run(all(media.convert({ format: 'ogg' }, undefined, film))), ['film.ogg']);
    await assert.rejects(network.run(media.store('too long', [])), { code: 'INVALID_ARGUMENT', message: /name/u });
  });

  it('starts no handler without valid parameters', async () => {
    const { network, client, caller, runs } = await direct();
    await assert.rejects(network.run(caller.store({ format: 'too long' }, film())), {
      code: 'INVALID_ARGUMENT',
      message: /format/u,
    });
    for (const method of [files.methods.convert, mediaMethods.convert] as (typeof mediaMethods.convert)[])
      for (const messages of [[], [{ $item: bytes('a') }]])
        await assert.rejects(network.run(all(client.stream(method, messages))), { code: 'INVALID_ARGUMENT' });
    await assert.rejects(network.run(all(client.stream(mediaMethods.convert, [{}]))), { code: 'INVALID_ARGUMENT' });
    assert.deepEqual(runs, []);
  });

  it('can be refused by an interceptor that reads the parameters', async () => {
    const onlyMp3: Interceptor = (next) => async (call) => {
      const settings = (await call.readParameters?.()) as { format: string };
      if (settings.format !== 'mp3') throw new RpcError('PERMISSION_DENIED', 'no');
      return next(call);
    };
    const { network, caller, runs } = await direct([onlyMp3, onlyMp3]);
    assert.equal(await network.run(caller.store({}, film())), 'film.mp3');
    await assert.rejects(network.run(caller.store({ format: 'ogg' }, film())), { code: 'PERMISSION_DENIED' });
    assert.deepEqual(runs, ['mp3']);
  });

  it('takes a Blob above the limit of a message', async () => {
    const network = new TestNetwork();
    let size = 0;
    const server = new Server({ cert: 'cert', key: 'key', runtime: network.host('other'), maxMessageBytes: 100_000 });
    const sizes = defineService('SizeService', { add: { input } });
    const add = async (_: unknown, file: AsyncIterable<Uint8Array>): Promise<void> => {
      for await (const chunk of file) size += chunk.length;
    };
    await network.run(server.register(sizes.implement({ add })).listen('other:4000'));
    const other = new Client('other:4000', { runtime: network.host('caller') });
    await network.run(sizes.client(other).add({}, new Blob([new Uint8Array(300_000)])));
    assert.equal(size, 300_000);
  });

  it('is the --file that names no parameter', () => {
    const upload = uploadLayoutOf(mediaMethods.convert.schema as never);
    assert.ok(upload?.takesBytes);
    assert.deepEqual(splitFiles(['note=a.txt', 'file=b.wav'], upload), { path: 'b.wav', others: ['note=a.txt'] });
    assert.deepEqual(uploadLayoutOf(files.methods.store.schema as never)?.names, ['format']);
  });
});

describe('an upload whose worker crashes', () => {
  for (const [what, source] of [
    ['an array', [bytes('fi'), bytes('lm')]],
    ['a Blob', new Blob(['fi', 'lm'])],
    ['a function', film],
    ['an async function', async () => film()],
  ] as const) {
    it(`is sent again from ${what}, if it is idempotent`, async () => {
      const { network, caller } = await pool();
      assert.equal(await network.run(caller.store({}, source)), 'film.mp3');
    });
  }

  it('is sent again before its first response, and the stream of the lost attempt is closed', async () => {
    const { network, caller } = await pool();
    const opened: Readable[] = [];
    const open = (): Readable => {
      opened.push(opened.length === 0 ? new Readable({ read: () => undefined }) : Readable.from(film()));
      if (opened.length === 1) opened[0]?.push('fi');
      return opened.at(-1) as Readable;
    };
    assert.deepEqual(await network.run(all(caller.convert({}, open))), ['film.mp3']);
    assert.deepEqual(
      opened.map((one) => one.destroyed),
      [true, true],
    );
  });

  it('goes on with what resumeFrom returns, also behind an interceptor', async () => {
    const { network, channel } = await pool();
    const items = new MediaClient(intercept(channel, [(next) => next])).convert({ format: 'mp3' }, undefined, film, {
      resumeFrom: (request) => ({ ...request, settings: { format: 'ogg' } }),
    });
    assert.deepEqual(await network.run(all(items)), ['film.ogg']);
  });

  type Caller = ReturnType<typeof files.client>;
  const once: Readonly<Record<string, (caller: Caller) => Promise<unknown>>> = {
    'it is not idempotent': (caller) => caller.store({}, film, { idempotent: false }),
    'it is not idempotent, whatever resumeFrom says': (caller) =>
      all(caller.convert({}, film, { idempotent: false, resumeFrom: (request) => request })),
    'its stream can be read only once': (caller) => caller.store({}, film()),
    'resumeFrom returns the stream that was read': (caller) =>
      all(caller.convert({}, film(), { resumeFrom: (request) => request })),
  };
  for (const [why, call] of Object.entries(once)) {
    it(`runs once if ${why}`, async () => {
      const { network, caller, runs } = await pool();
      await assert.rejects(network.run(call(caller)), { code: 'UNAVAILABLE' });
      assert.equal(runs.length, 1);
    });
  }

  it('fails if its function returns the same stream again', async () => {
    const { network, caller } = await pool();
    const same = film();
    await assert.rejects(network.run(caller.store({}, () => same)), {
      code: 'INVALID_ARGUMENT',
      message: /already used.*a new stream each time/u,
    });
  });
});

describe('an upload whose client loses its connection', () => {
  for (const [what, source, idempotent, outcome] of [
    ['is sent again from a Blob', () => new Blob(['film']), true, ['film.mp3', 2]],
    ['is sent again from a function', () => film, true, ['film.mp3', 2]],
    ['runs once if it is not idempotent', () => film, false, ['UNAVAILABLE', 1]],
    ['runs once if it can be read only once', film, true, ['UNAVAILABLE', 1]],
  ] as const) {
    it(what, async () => {
      const network = new TestNetwork();
      const runs: string[] = [];
      const crashed = new Deferred<void>();
      const listen = (): Promise<unknown> => {
        const server = new Server({ cert: 'cert', key: 'key', runtime: network.host('server') });
        const crash = (): void => {
          network.crash('server');
          crashed.resolve();
        };
        for (const service of services(runs, (run) => (run === 1 ? new Promise(crash) : undefined)))
          server.register(service);
        return network.run(server.listen('server:4000'));
      };
      await listen();
      const caller = files.client(new Client('server:4000', { runtime: network.host('client') }));
      const result = caller.store({}, source(), { idempotent }).catch((error: RpcError) => error.code);
      await network.run(crashed.promise);
      await listen();
      assert.deepEqual([await network.run(result), runs.length], outcome);
    });
  }
});

describe('a stream of requests that no server took', () => {
  const quiet = (): Readable => new Readable({ read: () => undefined });

  it('is closed by a closed client, even if the responses are never read', async () => {
    const { network, client, caller } = await direct();
    await client.close();
    let isCancelled = false;
    const web = new ReadableStream<Uint8Array<ArrayBuffer>>({
      cancel() {
        isCancelled = true;
      },
    });
    const file = quiet();
    await assert.rejects(network.run(caller.store({}, web)), { code: 'CANCELLED' });
    caller.convert({}, file);
    await network.advance(10);
    assert.deepEqual([isCancelled, file.destroyed], [true, true]);
  });

  it('is closed when a call to a pool is left, aborted or refused', async () => {
    const { network, caller } = await pool();
    const given = [quiet(), quiet(), quiet(), quiet()] as const;
    const leave = new AbortController();
    await caller.convert({}, given[0]).return?.();
    caller.convert({}, given[1], { signal: leave.signal });
    caller.convert({}, given[2], { signal: leave.signal, resumeFrom: (request) => request });
    leave.abort();
    await assert.rejects(network.run(caller.store({}, given[3], { timeoutMs: -1 })), { code: 'INVALID_ARGUMENT' });
    assert.ok(given.every((file) => file.destroyed));
  });

  it('stays open for an interceptor that tries again, and is refused by a later call', async () => {
    const { network, client, caller } = await direct();
    const retry: Interceptor = (next) => (call) =>
      next({ ...call, options: { timeoutMs: -1 } }).catch(() => next(call));
    assert.equal(await network.run(files.client(intercept(client, [retry])).store({}, film())), 'film.mp3');
    const closed = film();
    await assert.rejects(caller.store({}, closed, { timeoutMs: -1 }));
    await assert.rejects(network.run(caller.store({}, closed)), { message: /already used/u });
  });

  it('fails its call if it cannot be opened', async () => {
    const { network, caller } = await direct();
    const open = (): Promise<never> => Promise.reject(new Error('no such file'));
    await assert.rejects(network.run(caller.store({}, open)), { code: 'CANCELLED', message: /no such file/u });
  });
});
