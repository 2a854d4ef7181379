// The programs of examples/checkout as real processes, with a Redis of their own.
import assert from 'node:assert/strict';
import { cpSync, existsSync, mkdtempSync, readFileSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import type { TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { buildSync } from 'esbuild';
import { RunningProgram } from '../../e2e/readme-project.ts';
import { freePorts } from '../../support/free-ports.ts';
import { REPOSITORY } from '../../unit/docs/markdown.ts';
import { PROJECT } from '../jobs/installed.ts';
import { DURABLE, RedisServer } from '../jobs/redis-server.ts';
import { type Books, paidOrders, readBooks } from './audit.ts';

export const EXAMPLE: string = join(REPOSITORY, 'examples/checkout');

export interface Order {
  readonly key: string;
  readonly city: string;
  readonly cardToken: string;
}

/** Runs a copy of the example, which a test may edit. `orders-2` names a replica of `orders.ts`. */
export class Shop {
  readonly redis: RedisServer;
  readonly #folder = mkdtempSync(join(PROJECT, 'checkout-'));
  readonly #running = new Map<string, RunningProgram>();
  readonly #started: RunningProgram[] = [];
  readonly #closed = new AbortController();
  readonly #url: string;
  readonly #settings: string;

  static async create(t: TestContext): Promise<Shop> {
    const shop = new Shop(await RedisServer.start(DURABLE), await freePorts(2));
    t.after(() => shop.close());
    return shop;
  }

  constructor(redis: RedisServer, [seed, http]: number[]) {
    cpSync(EXAMPLE, this.#folder, { recursive: true, filter: (path) => basename(path) !== '.data' });
    this.redis = redis;
    this.#url = `http://127.0.0.1:${http}`;
    const cluster = `CERT_DIR=${PROJECT}/certs SEEDS=127.0.0.1:${seed} LISTEN=127.0.0.1:${seed}`;
    this.#settings = `${cluster} PORT=${http} REDIS_URL=${redis.url} BOOKS_URL=${redis.url}`;
  }

  /** What all programs have printed, including those that were killed. */
  get printed(): string {
    return this.#started.map(({ printed }) => printed).join('');
  }

  edit(file: string, from: string, to: string): void {
    const path = join(this.#folder, file);
    const code = readFileSync(path, 'utf8');
    assert.ok(code.includes(from), `${file} does not contain ${from}`);
    writeFileSync(path, code.replace(from, to));
  }

  /** Resolves when the programs are ready. `variables` override the shop's settings. */
  async start(names: readonly string[], variables = ''): Promise<void> {
    this.#closed.signal.throwIfAborted();
    const programs = names.map((name) => {
      const file = this.#compile(name.replace(/-\d$/, ''));
      const program = new RunningProgram(`${this.#settings} ${variables} exec node ${file}`, this.#folder);
      this.#running.set(name, program);
      this.#started.push(program);
      return program;
    });
    await Promise.all(programs.map((program) => program.waitFor('ready\n', 0, 120_000)));
  }

  async kill(names: readonly string[]): Promise<void> {
    const programs = names.map((name) => this.#running.get(name) ?? assert.fail(`${name} is not running`));
    for (const name of names) this.#running.delete(name);
    for (const program of programs) program.kill();
    await Promise.all(programs.map(({ ended }) => ended));
  }

  /** Does what the page does, until `tab` aborts. Returns the job's id, and the result or the error. */
  async place(order: Order, tab: AbortSignal = this.#closed.signal) {
    const id = await this.submit(order, tab);
    return { id, ...(await this.#post('result', { id }, { key: order.key, tab })) };
  }

  /** Returns the job's id, without waiting for its end. */
  async submit({ key, city, cardToken }: Order, tab: AbortSignal = this.#closed.signal): Promise<string> {
    const { id } = await this.#post('submit', { delivery: { quantity: 2, city }, cardToken }, { key, tab });
    return id;
  }

  /** Waits until each paid order has its mail, which is its last step, and otherwise returns the books as they are. */
  async settledBooks(): Promise<Books> {
    const givesUpAt = Date.now() + 180_000;
    for (;;) {
      const books = await readBooks(this.redis);
      if (paidOrders(books).every((id) => id in books.mails) || Date.now() > givesUpAt) return books;
      await sleep(250, undefined, { signal: this.#closed.signal });
    }
  }

  async until(what: string, isTrue: () => boolean | Promise<boolean>): Promise<void> {
    const givesUpAt = Date.now() + 180_000;
    while (!(await isTrue())) {
      if (Date.now() > givesUpAt) assert.fail(`Expected ${what}. The programs printed:\n${this.printed}`);
      await sleep(100, undefined, { signal: this.#closed.signal });
    }
  }

  async close(): Promise<void> {
    this.#closed.abort();
    await this.kill([...this.#running.keys()]);
    await this.redis.kill();
  }

  async #post(route: string, request: object, { key, tab }: { key: string; tab: AbortSignal }) {
    const headers = { 'content-type': 'application/json', 'idempotency-key': key, 'x-user': `customer-${key}` };
    const options = { method: 'POST', headers, body: JSON.stringify(request), signal: tab };
    for (;;) {
      const body = await fetch(`${this.#url}/orders/${route}`, options)
        .then((response) => response.json())
        .catch(() => ({ code: 'UNAVAILABLE' }));
      if (route === 'submit' ? body.id !== undefined : body.code !== 'UNAVAILABLE') return body;
      assert.equal(body.code, 'UNAVAILABLE', body.message);
      await sleep(200, undefined, { signal: tab });
    }
  }

  /** The tests start dozens of processes, and tsx would slow each start down. */
  #compile(program: string): string {
    const outfile = join(this.#folder, `${program}.js`);
    const entryPoints = [join(this.#folder, `${program}.ts`)];
    if (!existsSync(outfile)) buildSync({ entryPoints, outfile, bundle: true, packages: 'external', format: 'esm' });
    return outfile;
  }
}
