// The printed programs of docs/how-to/checkout.md, as real processes with a real Redis.
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { after, before, describe, it, mock } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';
import { buildSync } from 'esbuild';
import { RunningProgram } from '../../e2e/readme-project.ts';
import { freePorts } from '../../support/free-ports.ts';
import { writeIn } from '../../support/generator-project.ts';
import { filesOf } from '../../support/manual-files.ts';
import { library, PROJECT } from '../jobs/installed.ts';
import { DURABLE, RedisServer } from '../jobs/redis-server.ts';
import { needs } from '../shell.ts';
import { SHIPPED_MAIL } from './audit.ts';

const PAGE = 'docs/how-to/checkout.md';
const FOLDER = join(PROJECT, 'printed');

describe(PAGE, { ...needs('redis-server'), timeout: 180_000 }, () => {
  const programs: RunningProgram[] = [];
  let redis: RedisServer;
  let page: { place(key: string, request: object, token: string): Promise<string> };

  before(async () => {
    redis = await RedisServer.start(DURABLE);
    const [seed, http] = await freePorts(2);
    await build({ 4001: seed, 8080: http, 6379: redis.port });
    const { fetch } = globalThis;
    mock.method(globalThis, 'fetch', (path, options) => fetch(new URL(path, `http://127.0.0.1:${http}`), options));
    page = await import(pathToFileURL(join(FOLDER, 'page.js')).href);
    await start('gateway');
    // A missing service gives UNIMPLEMENTED only if its caller knows another worker.
    await Promise.all([start('orders'), start('orders')]);
  });

  after(async () => {
    mock.restoreAll();
    for (const program of programs) program.kill();
    await redis?.kill();
  });

  async function start(name: string): Promise<RunningProgram> {
    const program = new RunningProgram(`exec node ${join(FOLDER, `${name}.js`)}`, PROJECT);
    programs.push(program);
    await program.waitFor('ready\n', 0, 90_000);
    return program;
  }

  const place = (key: string, { quantity = 2, cardToken = 'visa', token = 'secret' } = {}): Promise<string> =>
    page.place(key, { delivery: { quantity, city: 'Ely' }, cardToken }, token);

  // The later tests use the providers that this one starts.
  it('ships an order and writes its mail, although the providers start more than 10 s late', async () => {
    const [outcome, providers] = await Promise.all([place('late'), sleep(12_000).then(() => start('providers'))]);
    assert.equal(outcome, 'shipped');
    await providers.waitFor(SHIPPED_MAIL);
  });

  it('passes a declined card on to the page', async () => {
    assert.equal(await place('declined', { cardToken: 'expired' }), 'declined');
  });

  it('takes only a quantity from 1 to 100', async () => {
    const outcomes = await Promise.all([0, 1, 100, 101].map((quantity) => place(`${quantity}`, { quantity })));
    assert.deepEqual(outcomes, ['invalidQuantity', 'shipped', 'shipped', 'invalidQuantity']);
  });

  it('returns the error of an invalid request', async () => {
    assert.match(await place('invalid', { quantity: -1 }), /^correct the form: .*quantity/);
  });

  it('asks for a login, after which the same key places the order', async () => {
    assert.equal(await place('login', { token: 'expired' }), 'log in, and repeat with the same key');
    assert.equal(await place('login'), 'shipped');
  });
});

/** Compiles the page's files with other ports. Each program also prints when it is ready. */
async function build(ports: Record<string, number>): Promise<void> {
  const programs = ['gateway.ts', 'orders.ts', 'providers.ts'];
  for (const [name, printed] of filesOf(PAGE, { hasContinuations: false })) {
    const code = printed.replace(/(?<=127\.0\.0\.1:)\d+/g, (port) => `${ports[port]}`);
    writeIn(FOLDER, name, programs.includes(name) ? `${code}console.log('ready');\n` : code);
  }
  const { diagnostics } = await library.generate({ cwd: FOLDER, input: 'checkout.rpc.ts', output: 'generated' });
  assert.deepEqual(diagnostics, []);
  const entryPoints = [...programs, 'page.ts'].map((name) => join(FOLDER, name));
  buildSync({ entryPoints, outdir: FOLDER, bundle: true, packages: 'external', format: 'esm' });
}
