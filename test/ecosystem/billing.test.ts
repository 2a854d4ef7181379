// The printed program of docs/how-to/job-endings.md, as a real process with a real Redis.
import assert from 'node:assert/strict';
import { mkdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { generate } from 'rpcnet/codegen';
import type { JobStatus } from 'rpcnet/jobs';
import { RunningProgram } from '../e2e/readme-project.ts';
import { freePorts } from '../support/free-ports.ts';
import { generatorProject } from '../support/generator-project.ts';
import { filesOf } from '../support/manual-files.ts';
import { REPOSITORY } from '../unit/docs/markdown.ts';
import { DURABLE, RedisServer } from './jobs/redis-server.ts';
import { needs, shell } from './shell.ts';

/** Runs after the printed program, so that the test can read its bills. */
const PRINT_BILLS = `
process.on('SIGUSR2', () => console.log('billed', [...bills.values()].filter(Boolean).length, 'jobs'));
console.log('ready');
`;

describe('the how-to page on billing', needs('redis-server'), () => {
  it('bills 100 of 150 jobs that are submitted at once, at a quota of 100', { timeout: 180_000 }, async (t) => {
    const { program, call } = await startProgram(t);
    const submit = (index: number) => call('submit', { prompt: `Question ${index}` }, { 'idempotency-key': index });
    const waitForEnd = async ({ id }: JobStatus): Promise<JobStatus> => {
      for (;;) {
        const status = await call('status', { id });
        if (status.endedAt !== undefined) return status;
        await sleep(100, undefined, { signal: t.signal });
      }
    };

    const jobs = await Promise.all(Array.from({ length: 150 }, (_, index) => submit(index)));
    const ends: JobStatus[] = [];
    for (const job of jobs) ends.push(await waitForEnd(job));
    const refused = ends.filter(({ code }) => code === 'PERMISSION_DENIED');
    assert.equal(ends.filter(({ state }) => state === 'succeeded').length, 100);
    assert.equal(refused.length, 50);

    // A used-up quota still returns the job of a repeated key, and holds for a retry too.
    assert.equal((await submit(0)).id, jobs[0].id);
    assert.equal((await waitForEnd(await call('retry', { id: refused[0].id }))).code, 'PERMISSION_DENIED');

    process.kill(program.pid, 'SIGUSR2');
    await program.waitFor(' jobs\n');
    assert.match(program.stdout, /billed 100 jobs/);
  });
});

/** Runs the page's program with only its ports changed. */
async function startProgram(t: TestContext) {
  const redis = await RedisServer.start(DURABLE);
  t.after(() => redis.kill());
  const [seed, http] = await freePorts(2);
  const ports = { 4001: seed, 8080: http, 6379: redis.port };
  const files = Object.fromEntries(filesOf('docs/how-to/job-endings.md', { hasContinuations: false }));
  const billing = files['billing.ts'].replace(/(?<=127\.0\.0\.1:)\d+/g, (port) => ports[port]) + PRINT_BILLS;
  const cwd = generatorProject({ 'package.json': '{ "type": "module" }', ...files, 'billing.ts': billing });
  mkdirSync(join(cwd, 'node_modules'));
  symlinkSync(REPOSITORY, join(cwd, 'node_modules/rpcnet'));
  await generate({ cwd, input: 'inference.rpc.ts', output: 'generated' });
  shell(`node ${REPOSITORY}/dist/cli/rpcnet.js certs`, cwd);

  const program = new RunningProgram(`exec node --import ${import.meta.resolve('tsx')} billing.ts`, cwd);
  t.after(() => program.kill());
  await program.waitFor('ready\n', 0, 90_000);
  const call = async (name: string, request: object, more = {}): Promise<JobStatus> => {
    const headers = { authorization: 'Bearer secret', 'content-type': 'application/json', ...more };
    const body = JSON.stringify(request);
    const response = await fetch(`http://127.0.0.1:${http}/api/${name}`, { method: 'POST', headers, body });
    const text = await response.text();
    assert.equal(response.status, 200, text);
    return JSON.parse(text);
  };
  return { program, call };
}
