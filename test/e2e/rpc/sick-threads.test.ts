import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, it, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import type { LogFields } from '../../../src/base/interfaces/environment.ts';
import { joinCluster } from '../../../src/cluster.ts';
import { Client, type Interceptor, type RpcError, Server, type ThreadedOptions, threaded } from '../../../src/index.ts';
import type { CallOptions, Channel } from '../../../src/rpc/calls/channel.ts';
import { createDevelopmentAuthority } from '../../../src/transports/certs/development-certificates.ts';
import { startScenario } from '../../support/child-scenario.ts';
import { BATCH, ECHO, JOIN, RUN, STREAM, sickService } from '../../support/threaded/sick-service.ts';

const MODULE = new URL('../../support/threaded/sick-service.js', import.meta.url);
const authority = await createDevelopmentAuthority();
const { cert, key } = await authority.issue({ nodeId: '*' });
const identity = { cert, key, ca: authority.cert };
const CRASHED = { code: 'UNAVAILABLE', notTaken: false };

describe('a thread that crashes', () => {
  for (const [step, name, scene] of [
    ['exit', 'for a plain client', {}],
    ['reject', 'behind an interceptor', { interceptors: [(next) => (call) => next({ ...call })] }],
    ['exit', 'in a pool of one', { isPool: true }],
  ] satisfies [string, string, Scene][]) {
    it(`fails the plain call that had begun, and the calls of every kind behind it run once, ${name}`, async (t) => {
      const { channel, run, book, server, lines } = await serve(t, scene);
      const crashing = assert.rejects(run(`block ${step}`), CRASHED);
      await until(() => book.lines().length === 1);
      const large = 'x'.repeat(300_000);
      const others = Promise.all([
        run('plain'),
        run('idempotent', { idempotent: true }),
        run(large),
        channel.unary(BATCH, Buffer.from('batched')).then(toText),
        collect(channel.stream(STREAM, Buffer.from('stream'))),
        channel.unary(JOIN, requests('a', 'b', 'c')).then(toText),
        collect(channel.stream(ECHO, requests('d', 'e', 'f'))),
      ]);
      await until(() => server.inFlight === 8);
      book.open();
      await crashing;
      assert.deepEqual(await others, [
        'plain',
        'idempotent',
        large,
        'batched',
        ['stream', 'end'],
        'abc',
        ['d', 'e', 'f'],
      ]);
      assert.deepEqual(
        book.lines().sort(),
        [`block ${step}`, 'plain', 'idempotent', large, 'batched', 'stream', ...'abcdef'].sort(),
      );
      assert.match(lines.join(), /error the thread of a service crashed \{"service":"Sick"/);
    });
  }

  it('has an idempotent call that had begun retried by a pool, which gives up at the second crash', async (t) => {
    const { run, book } = await serve(t, { isPool: true });
    await assert.rejects(run('exit', { idempotent: true }), CRASHED);
    assert.deepEqual(book.lines(), ['exit', 'exit']);
  });

  for (const isPool of [false, true]) {
    it(`lets a stream resume in the next thread, ${isPool ? 'in a pool of one' : 'for a plain client'}`, async (t) => {
      const { channel } = await serve(t, { isPool });
      const items = channel.stream(STREAM, Buffer.from('exit'), { resume: () => Buffer.from('rest') });
      assert.deepEqual(await collect(items), ['exit', 'rest', 'end']);
    });
  }

  it('restarts after the shortest pause when it has served', async (t) => {
    const { run, lines } = await serve(t);
    for (let round = 0; round < 3; round++) {
      await run('served');
      await assert.rejects(run('exit'), CRASHED);
    }
    const isShortest = lines.map((line) => Number(/"restartMs":(\d+)/.exec(line)?.[1]) <= 120);
    assert.deepEqual(isShortest, [true, true, true]);
  });
});

describe('a thread that is stuck', { concurrency: true }, () => {
  it('is logged with its method and makes the service not ready, until it returns and serves the calls that waited', async (t) => {
    const { run, leave, book, server, lines } = await serve(t);
    await leave('block');
    const waiting = run('waits');
    await until(() => server.notReadyReasons.length > 0);
    assert.deepEqual([server.notReadyReasons, server.health.status('Sick')], [['Sick is stuck'], 'NOT_SERVING']);
    assert.match(
      lines.join(),
      /^error a thread is stuck in a handler whose caller has left.*"method":"Sick.run","silentMs":\d{5}\}$/,
    );
    book.open();
    assert.equal(await waiting, 'waits');
    assert.deepEqual(
      [server.notReadyReasons, server.health.status('Sick'), book.lines()],
      [[], 'SERVING', ['block', 'waits']],
    );
  });

  it('passes the calls behind it to another thread, and the service stays ready', async (t) => {
    const { run, leave, book, server } = await serve(t, { threads: 2 });
    await leave('block');
    await until(() => run('probe', { timeoutMs: 200 }).then(Boolean, () => false));
    const texts = Array.from({ length: 200 }, (_, index) => `call-${index}`);
    assert.deepEqual(await Promise.all(texts.map((text) => run(text))), texts);
    assert.deepEqual(server.notReadyReasons, []);
    book.open();
    await server.close();
    assert.equal(book.lines().filter((line) => line.startsWith('call-')).length, 200);
  });

  for (const [capacity, notReadyReasons] of [
    [1, ['Sick is stuck']],
    [2, []],
  ] as const) {
    it(`in a handler that awaits is logged, and the service is ${capacity === 1 ? 'not ready without' : 'ready with'} a free slot`, async (t) => {
      const { leave, server, lines } = await serve(t, { capacity });
      await leave('hang');
      await until(() => lines.some((line) => line.includes('a thread is stuck')));
      assert.deepEqual(server.notReadyReasons, notReadyReasons);
    });
  }

  it('in a batch that awaits goes on with later batches', async (t) => {
    const { channel, leave, server, lines } = await serve(t, { capacity: 2 });
    await leave('hang', BATCH);
    assert.equal(toText(await channel.unary(BATCH, Buffer.from('later'))), 'later');
    assert.match(lines.join(), /a batch is stuck .*"method":"Sick.batch"/);
    assert.deepEqual(server.notReadyReasons, []);
  });

  it('is replaced after replaceStuckAfterMs, and the plain and idempotent calls behind it run once', async (t) => {
    const { run, leave, book, lines } = await serve(t, { replaceStuckAfterMs: 300, isPool: true });
    await leave('spin');
    assert.deepEqual(await Promise.all([run('a'), run('b', { idempotent: true })]), ['a', 'b']);
    assert.deepEqual(book.lines().sort(), ['a', 'b', 'spin']);
    assert.match(lines.join(), /warn a stuck thread is being replaced \{"service":"Sick","method":"Sick.run"/);
    assert.doesNotMatch(lines.join(), /crashed/);
  });

  it('lets a stream with itemTimeoutMs resume in the thread that replaces it', async (t) => {
    const { channel, run } = await serve(t, { replaceStuckAfterMs: 100 });
    await run('loaded');
    const items = channel.stream(STREAM, Buffer.from('block'), {
      itemTimeoutMs: 3_000,
      resume: () => Buffer.from('rest'),
    });
    assert.deepEqual(await collect(items), ['block', 'rest', 'end']);
  });

  it('is not assumed while a caller still waits, and the call ends at its deadline', async (t) => {
    const { run, leave, server, lines } = await serve(t, { replaceStuckAfterMs: 200 });
    await run('loaded');
    const waiting = assert.rejects(run('hang on', { timeoutMs: 2_000 }), { code: 'DEADLINE_EXCEEDED' });
    await leave('hang');
    await waiting;
    assert.deepEqual([lines, server.notReadyReasons], [[], []]);
  });

  it('does not hold up the close, while the exit listeners of an idle thread get the rest of the grace time', async (t) => {
    const { run, leave, book, server, lines } = await serve(t, { threads: 2 });
    await leave('spin');
    await until(() => run('slowExit', { timeoutMs: 1_000 }).then(Boolean, () => false));
    await server.close({ graceMs: 600_000 });
    assert.deepEqual([book.lines().at(-1), lines.filter((line) => !line.includes('stuck'))], ['flushed', []]);
  });

  it('refuses a wrong replaceStuckAfterMs', () => {
    const message = /replaceStuckAfterMs to be an integer of at least 1, got 0/;
    assert.throws(() => threaded(sickService(''), MODULE, { replaceStuckAfterMs: 0 }), {
      code: 'INVALID_ARGUMENT',
      message,
    });
  });
});

describe('the threads of a worker process', () => {
  it('print at once while they compute, lose no line, and run their exit listeners at SIGTERM', async (t) => {
    const { run, book, workers } = await startWorkers(t, 1);
    const [worker] = workers as [(typeof workers)[number]];
    const blocked = run('onExit flood print block');
    for (const line of [1, 2, 3]) assert.equal(await worker.nextMessage(), line);
    book.open();
    await blocked;
    worker.process.kill('SIGTERM');
    assert.equal(await worker.nextMessage(), 'exit 0');
    const flood = Array.from({ length: 20_000 }, (_, line) => `${line}\n`).join('');
    assert.ok((await worker.exit()).stderr.includes(`${flood}1\n2\n3\n"exit 0"\n`));
  });

  it('await their beforeExit listeners at SIGTERM', async (t) => {
    const { run, workers } = await startWorkers(t, 1);
    const [worker] = workers;
    await run('onBeforeExit onExit');
    worker.process.kill('SIGTERM');
    assert.deepEqual([await worker.nextMessage(), await worker.nextMessage()], ['exported', 'exit 0']);
  });

  it('crash at random under 5,000 calls that are not idempotent: none runs twice, and none that had not begun fails', async (t) => {
    const { run, book } = await startWorkers(t, 2);
    const texts = Array.from({ length: 5_000 }, (_, index) => `call-${index}`);
    for (let round = 0; round < 12; round++) {
      const index = round * 416 + Math.floor(Math.random() * 416);
      texts[index] = `call-${index} ${['exit', 'reject', 'throw'][round % 3]}`;
    }
    const failures = new Map<string, RpcError>();
    const queue = texts.values();
    const callInTurn = async (): Promise<void> => {
      for (const text of queue) await run(text).catch((error: RpcError) => failures.set(text, error));
    };
    await Promise.all(Array.from({ length: 64 }, callInTurn));
    t.diagnostic(`${failures.size} calls failed`);
    assert.deepEqual(book.lines().sort(), texts.toSorted(), 'each call began exactly once');
    for (const text of texts) if (text.includes(' ')) assert.ok(failures.has(text), text);
    for (const { code, notTaken } of failures.values()) assert.deepEqual({ code, notTaken }, CRASHED);
  });
});

interface Scene extends ThreadedOptions {
  readonly isPool?: boolean;
  readonly interceptors?: Interceptor[];
}

async function serve(t: TestContext, { isPool, interceptors = [], ...options }: Scene = {}) {
  const lines: string[] = [];
  const at = (level: string) => (message: string, fields?: LogFields) =>
    void lines.push(`${level} ${message} ${JSON.stringify(fields)}`);
  const logger = { debug: () => undefined, info: () => undefined, warn: at('warn'), error: at('error') };
  const book = createBook();
  const service = threaded(sickService(book.path), MODULE, { ...options, data: book.path });
  let server: Server;
  let channel: Channel;
  if (isPool) {
    const caller = await joinCaller(t);
    const seeds = [caller.server.address as string];
    const worker = await joinCluster({
      identity,
      closeOnSignal: false,
      seeds,
      server: { logger },
      tags: { role: 'worker' },
      services: [service],
    });
    t.after(() => worker.close({ graceMs: 0 }));
    [server, channel] = [worker.server, caller.workers.channel()];
  } else {
    const own = await authority.issue({ commonName: 'ada' });
    const tls = { cert: own.cert, key: own.key, ca: authority.cert, transport: 'tls' } as const;
    server = new Server({ ...tls, logger, interceptors }).register(service);
    const client = await Client.connect(await server.listen('127.0.0.1:0'), tls);
    t.after(() => client.close().then(() => server.close({ graceMs: 0 })));
    channel = client;
  }
  t.after(book.remove);
  /** Makes a call, and cancels it when it has begun. */
  const leave = async (text: string, method = RUN): Promise<void> => {
    const cancel = new AbortController();
    const call = assert.rejects(channel.unary(method, Buffer.from(text), { signal: cancel.signal }), {
      code: 'CANCELLED',
    });
    await until(() => book.lines().includes(text));
    cancel.abort();
    await call;
  };
  return { server, channel, run: runner(channel), leave, book, lines };
}

async function startWorkers(t: TestContext, count: number) {
  const book = createBook();
  const caller = await joinCaller(t);
  const input = { identity, seeds: [caller.server.address], book: book.path };
  const workers = Array.from({ length: count }, () => startScenario('threaded/sick-worker-process.ts', input));
  for (const worker of workers) t.after(() => void worker.process.kill('SIGKILL'));
  t.after(book.remove);
  for (const worker of workers) assert.equal(await worker.nextMessage(), 'up');
  return { run: runner(caller.workers.channel()), book, workers };
}

async function joinCaller(t: TestContext) {
  const caller = await joinCluster({
    identity,
    closeOnSignal: false,
    workers: { waitForWorkerMs: 60_000, defaultTimeoutMs: 60_000 },
  });
  t.after(() => caller.close({ graceMs: 0 }));
  return caller;
}

function runner(channel: Channel): (text: string, options?: CallOptions) => Promise<string> {
  return (text, options) => channel.unary(RUN, Buffer.from(text), options).then(toText);
}

/** The file in which handlers note that they have begun. `open` ends their step `block`. */
function createBook() {
  const folder = mkdtempSync(join(tmpdir(), 'rpcnet-threads-'));
  const path = join(folder, 'book');
  writeFileSync(path, '');
  return {
    path,
    lines: () => readFileSync(path, 'utf8').split('\n').slice(0, -1),
    open: () => writeFileSync(`${path}.open`, ''),
    remove: () => rmSync(folder, { recursive: true }),
  };
}

async function* requests(...texts: string[]): AsyncGenerator<Uint8Array> {
  for (const text of texts) yield Buffer.from(text);
}

function toText(bytes: unknown): string {
  return String(Buffer.from(bytes as Uint8Array));
}

async function collect(items: AsyncIterable<unknown>): Promise<string[]> {
  const all: string[] = [];
  for await (const item of items) all.push(toText(item));
  return all;
}

async function until(holds: () => boolean | Promise<boolean>): Promise<void> {
  for (const endsAt = Date.now() + 60_000; !(await holds()); await sleep(10))
    assert.ok(Date.now() < endsAt, `never held: ${holds}`);
}
