// What the tests of jobs share: a cluster, a prefix in Redis and a folder for each test, so that
// the tests of a file can run at the same time.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { createInterface } from 'node:readline';
import type { TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { inspect, isDeepStrictEqual } from 'node:util';
import { needs } from '../shell.ts';
import { library, PROJECT } from './installed.ts';
import { RedisServer } from './redis-server.ts';

const { createGateway, createPool, httpClient, Jobs, joinCluster, studio, studioService } = library;

/** The options of a suite. */
export const TOGETHER = { ...needs('redis-server'), concurrency: 12 };
/** For short tests. On a loaded machine, many that start at once would make commands of Redis time out. */
export const FEW_TOGETHER = { ...TOGETHER, concurrency: 4 };
/** The options of a test. */
export const LIMITED = { timeout: 120_000 };
export const ACME = { tenant: 'acme' };
export const GLOBEX = { tenant: 'globex' };
export const ADA = { ...ACME, user: { id: 'ada' } };
export const BOB = { ...ACME, user: { id: 'bob' } };
export const ADMIN = { ...ACME, user: { id: 'root', isAdmin: true } };
/** A value for the option `seesAllJobs`. */
export const isAdmin = (user): boolean => user.isAdmin === true;

const identity = join(PROJECT, 'certs');
/** Processes start one at a time, because many at once would stall the running tests. */
let lastStart: Promise<unknown> = Promise.resolve();
let sharedRedis: Promise<RedisServer> | undefined;

/** With `redis`, the test gets a server of its own with those settings. */
export async function startScene(t: TestContext, { redis: settings, ...nodeOptions } = {}) {
  if (settings === undefined) sharedRedis ??= RedisServer.start([]);
  const scene = new Scene(await (settings === undefined ? sharedRedis! : RedisServer.start(settings)));
  t.after(async () => {
    await scene.close();
    if (settings !== undefined) await scene.redis.kill();
  });
  scene.node = await scene.join(nodeOptions);
  return scene;
}

class Scene {
  readonly redis: RedisServer;
  readonly folder = mkdtempSync(join(PROJECT, 'scene-'));
  readonly prefix = basename(this.folder);
  readonly uploads = join(this.folder, 'uploads');
  /** What the nodes of this process have logged, as in `warn: message {"field":1}`. */
  readonly log: string[] = [];
  readonly logger = Object.fromEntries(
    ['debug', 'info', 'warn', 'error'].map((level) => [
      level,
      (...parts) => this.log.push(`${level}: ${parts.map((part) => inspect(part, { breakLength: 1e9 })).join(' ')}`),
    ]),
  );
  /** The seed of the cluster, and the default target of jobs. */
  node;
  /** End before the nodes do, because a running job would wait for another worker. */
  readonly #runners: (() => unknown)[] = [];
  readonly #closers: (() => unknown)[] = [];

  constructor(redis: RedisServer) {
    this.redis = redis;
    mkdirSync(this.uploads);
    writeFileSync(join(this.folder, 'ledger'), '');
  }

  async join(options = {}) {
    const seeds = this.node ? [this.node.server.address] : [];
    const defaults = { identity, seeds, listen: '127.0.0.1:0', closeOnSignal: false };
    const node = await joinCluster({ ...defaults, ...options, server: { logger: this.logger, ...options.server } });
    this.#closers.push(() => node.close({ graceMs: 0 }));
    return node;
  }

  pool(options = {}) {
    const pool = createPool({ identity, seeds: [this.node.server.address], logger: this.logger, ...options });
    this.#closers.push(() => pool.close({ graceMs: 0 }));
    return pool;
  }

  /** Starts a worker in this process. */
  worker({ capacity, service = studioService(this.folder, this.#closers.length), ...options } = {}) {
    return this.join({ tags: { role: 'worker' }, services: [{ ...service, capacity }], ...options });
  }

  /** Starts a worker of `desk`, and returns the list of its runs. `handle` also gets a run's number for its name. */
  async deskWorker(handle = (_run, _number: number): unknown => undefined, options = {}) {
    const runs = [];
    const service = library.deskService((run) => {
      runs.push({ ...run, startedAt: Date.now() });
      return handle(run, runs.filter(({ name }) => name === run.name).length);
    });
    await this.worker({ service, ...options });
    return runs;
  }

  /** `method` is a method, or the name of one of `studio`. */
  jobs(method, { target = this.node, ...options } = {}) {
    const descriptor = typeof method === 'string' ? studio.methods[method] : method;
    const jobs = new Jobs(target, descriptor, { ...this.#jobOptions(), ...options });
    this.#runners.push(() => jobs.close());
    return jobs;
  }

  #jobOptions() {
    return { redis: this.redis.url, prefix: this.prefix, files: this.uploads };
  }

  /** Starts a gateway in this process, and returns its URL. */
  gateway(jobsByName, options = {}): Promise<string> {
    return this.listen(createGateway(this.node, jobsByName, { logger: this.logger, ...options }));
  }

  /** Serves all methods of `jobs`, and returns a function that makes the client of a caller such as `ADA`. */
  async pagesOf(jobs) {
    const authenticate = ({ headers }) => JSON.parse(headers['x-caller']);
    const gateway = new library.HttpGateway(this.node, { authenticate, logger: this.logger });
    gateway.routes('/jobs', jobs.methods, Object.fromEntries(Object.keys(jobs.methods).map((name) => [name, true])));
    const url = `${await this.listen(gateway)}/jobs`;
    return (caller) => httpClient(url, { headers: { 'x-caller': JSON.stringify(caller) } });
  }

  async listen(gateway): Promise<string> {
    this.#closers.push(() => gateway.close({ graceMs: 0 }));
    return `http://${await gateway.listen('127.0.0.1:0')}`;
  }

  /** Starts project/program.mjs as a process. */
  spawn(role: 'worker' | 'gateway', settings = {}) {
    const started = lastStart.then(() => this.#spawn(role, settings));
    lastStart = started.catch(() => undefined);
    return started;
  }

  async #spawn(role: string, { options, ...settings }) {
    const place = {
      seed: this.node.server.address,
      folder: this.folder,
      options: { ...this.#jobOptions(), ...options },
    };
    const child = spawn(process.execPath, ['program.mjs', JSON.stringify({ role, ...place, ...settings })], {
      cwd: PROJECT,
    });
    const exited = once(child, 'exit');
    const kill = (signal: NodeJS.Signals = 'SIGKILL') => child.kill(signal) && exited;
    this.#runners.push(kill);
    const log: string[] = [];
    createInterface(child.stderr).on('line', (line) => log.push(line));
    const [url] = await Promise.race([once(createInterface(child.stdout), 'line'), exited]);
    assert.equal(typeof url, 'string', `The ${role} has ended:\n${log.join('\n')}`);
    return { url, child, exited, kill, log };
  }

  /** The starts of handlers in their order, or only those for `name`. */
  starts(name?: string) {
    return this.#ledger().filter((entry) => entry.event === 'start' && (name === undefined || entry.name === name));
  }

  isAborted(name: string): boolean {
    return this.#ledger().some((entry) => entry.event === 'abort' && entry.name === name);
  }

  #ledger() {
    const lines = readFileSync(join(this.folder, 'ledger'), 'utf8').split('\n');
    return lines.slice(0, -1).map((line) => JSON.parse(line));
  }

  /** Lets the handlers continue that wait for `name`. */
  release(name = 'all'): void {
    writeFileSync(join(this.folder, `released-${name}`), '');
  }

  /** The uploaded files, as `FOLDER/NAME`. */
  files(): string[] {
    return readdirSync(this.uploads).flatMap((folder) =>
      readdirSync(join(this.uploads, folder)).map((name) => `${folder}/${name}`),
    );
  }

  /** The names and values of this test's keys in Redis, as text. */
  stored(): Promise<string> {
    return this.redis.use(async (client) => {
      const keys = await client.keys(`${this.prefix}*`);
      const values = await Promise.all(keys.map((key) => client.dumpBuffer(key)));
      return keys.map((key, index) => `${key} ${values[index]?.toString('latin1')}`).join('\n');
    });
  }

  /** The key in Redis of a job of `method`. */
  keyOf(method, id: string): string {
    return `${this.prefix}-jobs:${method.name}:job:${id}`;
  }

  /** Changes the record of a job that no runner has. A field with the value `undefined` is removed. */
  async changeRecord(key: string, fields: object): Promise<void> {
    await this.redis.use(async (client) => {
      const record = JSON.parse(await client.hget(key, 'record'));
      await client.hset(key, 'record', JSON.stringify({ ...record, ...fields }));
    });
  }

  async close(): Promise<void> {
    this.release();
    await this.redis.start();
    await Promise.all(this.#runners.map((close) => close()));
    for (const close of this.#closers.reverse()) await close();
  }
}

/** The client of a page whose user belongs to `tenant`. */
export function page(url: string, tenant = 'acme', options = {}) {
  return httpClient(url, { ...options, headers: { 'x-tenant': tenant, ...options.headers } });
}

/** Waits until `read` returns `expected`. A rejection counts as another value. */
export async function until(read: () => unknown, expected: unknown = true): Promise<void> {
  const deadline = performance.now() + 60_000;
  for (; ; await sleep(25)) {
    const actual = await (async () => read())().catch((error) => error);
    if (isDeepStrictEqual(actual, expected)) return;
    if (performance.now() > deadline) assert.deepEqual(actual, expected);
  }
}

/** Reads a stream in the background. `ended` resolves to its error, if it has one. */
export function follow(stream: AsyncIterable<unknown>) {
  const items = [];
  const read = async () => {
    for await (const item of stream) items.push(item);
  };
  return { items, ended: read().catch((error) => error) };
}

export async function collect(stream: AsyncIterable<unknown>) {
  const items = [];
  for await (const item of stream) items.push(item);
  return items;
}

export async function statesOf(jobs, submitted, options = ACME): Promise<string[]> {
  return Promise.all(submitted.map(async ({ id }) => (await jobs.status(id, options)).state));
}

/** Submits the requests one after another, so that their order is known. */
export async function submitAll(jobs, requests, options = ACME) {
  const submitted = [];
  for (const request of requests) submitted.push(await jobs.submit(request, options));
  return submitted;
}

export async function run(jobs, request, options = {}) {
  const { tenant } = { ...ACME, ...options };
  return jobs.result((await jobs.submit(request, { ...options, tenant })).id, { tenant });
}

/** Waits long enough for a runner to take a job that it should leave alone. */
export function settle(): Promise<void> {
  return sleep(1_500);
}

export const range = (count: number): number[] => Array.from({ length: count }, (_, index) => index);
export const indexesOf = (items): number[] => items.map(({ index }) => index);
export const hashOf = (text: string | Uint8Array): string => createHash('sha256').update(text).digest('hex');
export const idsOf = (statuses): string[] => statuses.map(({ id }) => id);
