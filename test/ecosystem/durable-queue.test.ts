// The printed example of docs/how-to/jobs.md, with real processes and Redis.
import assert from 'node:assert/strict';
import { mkdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { generate } from 'rpcnet/codegen';
import { RunningProgram } from '../e2e/readme-project.ts';
import { freePorts } from '../support/free-ports.ts';
import { generatorProject } from '../support/generator-project.ts';
import { filesOf } from '../support/manual-files.ts';
import { REPOSITORY, readDocument } from '../unit/docs/markdown.ts';
import { needs, shell } from './shell.ts';

const PAGE = 'docs/how-to/jobs.md';
/** The worker takes 300 ms for a word, so this prompt leaves time to interrupt its job. */
const PROMPT = Array.from({ length: 20 }, (_, index) => `w${index}`).join(' ');
const WORDS = `You said: ${PROMPT}`.split(' ');

describe('the how-to page for jobs', needs('redis-server'), () => {
  it('prints every word once, although the worker and the gateway are killed', { timeout: 120_000 }, async (t) => {
    const { start, startGateway, until } = await startProject(t);
    const [gateway, worker] = [await startGateway(), start('worker.ts')];
    const page = start('page.ts');
    await until(() => page.stdout.includes('w0'));
    gateway.kill();
    worker.kill();
    await gateway.ended;
    start('worker.ts');
    await startGateway();
    assert.equal(await page.ended, 0, page.printed);
    assert.deepEqual(page.stdout.trim().split('\n'), WORDS);
  });

  it('keeps a waiting job when the gateway and Redis are killed', { timeout: 120_000 }, async (t) => {
    const { start, startGateway, startRedis, redis, submit, watch } = await startProject(t);
    const gateway = await startGateway();
    const { id } = await submit({ 'idempotency-key': 'first' });
    gateway.kill();
    redis.kill();
    await Promise.all([gateway.ended, redis.ended]);
    await startRedis();
    await startGateway();
    start('worker.ts');
    assert.deepEqual(await watch(id), WORDS);
    assert.equal((await submit({ 'idempotency-key': 'first' })).id, id);
  });

  it('finishes a running job before the gateway ends at SIGTERM', { timeout: 120_000 }, async (t) => {
    const { start, startGateway, until } = await startProject(t);
    const [gateway, worker] = [await startGateway(), start('worker.ts')];
    const page = start('page.ts');
    await until(() => page.stdout.includes('w0'));
    gateway.terminate();
    assert.equal(await gateway.ended, 0, gateway.printed);
    // Without a worker, the page can get the rest only from Redis.
    worker.kill();
    await startGateway();
    assert.equal(await page.ended, 0, page.printed);
    assert.deepEqual(page.stdout.trim().split('\n'), WORDS);
  });
});

/** Writes the page's files with free ports and a longer prompt, and starts Redis as the page does. */
async function startProject(t: TestContext) {
  const [seed, http, redisPort] = await freePorts(3);
  const api = `http://127.0.0.1:${http}/api`;
  const files = [...filesOf(PAGE, { hasContinuations: true })].map(([name, code]) => {
    const ports = { 4001: seed, 8080: http, 6379: redisPort };
    const moved = code.replace(/(?<=127\.0\.0\.1:)\d+/g, (port) => ports[port]).replace("'Hi'", `'${PROMPT}'`);
    return [name, name === 'page.ts' ? moved.replace("'/api'", `'${api}'`) : moved];
  });
  const cwd = generatorProject({ 'package.json': '{ "type": "module" }', ...Object.fromEntries(files) });
  mkdirSync(join(cwd, 'node_modules'));
  symlinkSync(REPOSITORY, join(cwd, 'node_modules/rpcnet'));
  await generate({ cwd, input: 'inference.rpc.ts', output: 'generated' });
  shell(`node ${REPOSITORY}/dist/cli/rpcnet.js certs`, cwd);

  const programs: RunningProgram[] = [];
  t.after(async () => {
    for (const program of programs) program.kill();
    await Promise.all(programs.map(({ ended }) => ended));
  });
  const run = (command: string) => programs[programs.push(new RunningProgram(`exec ${command}`, cwd)) - 1];
  const start = (file: string) => run(`node --import ${import.meta.resolve('tsx')} ${file}`);
  const until = async (holds: () => unknown): Promise<void> => {
    while (!(await holds())) await sleep(50, undefined, { signal: t.signal });
  };
  const startRedis = async () => {
    const redis = run(`${/^redis-server .*/m.exec(readDocument(PAGE))[0]} --port ${redisPort}`);
    await until(() => redis.printed.includes('Ready to accept'));
    return redis;
  };
  const startGateway = async () => {
    const gateway = start('jobs.ts');
    await until(() => fetch(api).catch(() => false));
    return gateway;
  };
  const authorization = 'Bearer secret';
  const submit = async (more: object) => {
    const headers = { authorization, 'content-type': 'application/json', ...more };
    const response = await fetch(`${api}/submit`, {
      method: 'POST',
      headers,
      body: JSON.stringify({ prompt: PROMPT }),
    });
    assert.equal(response.status, 200);
    return response.json();
  };
  const watch = async (id: string) => {
    const response = await fetch(`${api}/watch?id=${id}`, { headers: { authorization } });
    return (await response.text()).match(/(?<="word":")[^"]+/g);
  };
  return { redis: await startRedis(), start, startRedis, startGateway, until, submit, watch };
}
