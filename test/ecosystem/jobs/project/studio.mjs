// A service with every kind of method that can run as a job. Its handlers report to the test, and
// wait for it, through files, so they work the same in the test's process and in another.
import { createHash } from 'node:crypto';
import { appendFileSync, existsSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { defineService, RpcError, stream } from 'rpcnet';
import { HttpGateway } from 'rpcnet/http';
import { z } from 'zod';

const Task = z.object({
  name: z.string(),
  /** Whether the handler waits until the test releases `name`. */
  waits: z.boolean().optional(),
  ms: z.int().optional(),
  /** `declined` for the typed error, `crash` to kill the worker, or an error code. */
  fails: z.string().optional(),
  padding: z.string().optional(),
});
const Parts = Task.extend({
  parts: z.int(),
  first: z.int().default(0),
  /** The length of each item's text, in place of `padding`. */
  size: z.int().optional(),
  /** Before each of these items, the handler waits until the test releases `name` or `name.INDEX`. */
  pauses: z.array(z.int()).optional(),
});
const Part = z.object({ index: z.int(), text: z.string() });
const File = stream(z.instanceof(Uint8Array));

export const studio = defineService(
  'StudioService',
  {
    charge: { input: Task, output: z.string() },
    render: { input: Task, output: z.string(), idempotent: true },
    brief: { input: Task, output: z.string(), timeoutMs: 1_000 },
    append: { input: Task, output: z.string(), ownerOf: 'name' },
    ping: {},
    count: { input: Parts, output: stream(Part) },
    replay: { input: Parts, output: stream(Part), idempotent: true },
    transcribe: { input: [Parts, File], output: stream(Part) },
    digest: { input: File, output: z.string() },
  },
  { error: z.object({ kind: z.literal('declined'), name: z.string() }) },
);

export const resume = (request, last) => ({ ...request, first: last.index + 1 });

/** Each start and each abort of a handler adds a line of JSON to the file `ledger` in `folder`. */
export function studioService(folder, worker) {
  const note = (entry) => appendFileSync(join(folder, 'ledger'), `${JSON.stringify({ ...entry, worker })}\n`);
  async function released(names, signal) {
    while (![...names, 'all'].some((name) => existsSync(join(folder, `released-${name}`))))
      await sleep(25, undefined, { signal });
  }
  async function begin({ name, waits, first }, { tenant, user, metadata, signal }) {
    const entries = Object.entries(metadata).filter(([key]) => !key.startsWith('rpcnet-'));
    note({ event: 'start', name, first, tenant, user, metadata: Object.fromEntries(entries) });
    signal.addEventListener('abort', () => existsSync(folder) && note({ event: 'abort', name }));
    if (waits) await released([name], signal);
  }
  function end({ name, fails }) {
    if (fails === 'declined') throw studio.error({ kind: 'declined', name });
    if (fails === 'crash') process.kill(process.pid, 'SIGKILL');
    if (fails !== undefined) throw new RpcError(fails, `${name} has failed`);
  }
  async function work(task, context) {
    await begin(task, context);
    if (task.ms) await sleep(task.ms, undefined, { signal: context.signal });
    end(task);
    return `done ${task.name}`;
  }
  async function* parts(task, context, file) {
    await begin(task, context);
    const text = file ? await hashOf(file) : (task.padding ?? 'x'.repeat(task.size ?? 0));
    for (let index = task.first; index < task.parts; index++) {
      if (task.pauses?.includes(index)) await released([task.name, `${task.name}.${index}`], context.signal);
      if (task.ms) await sleep(task.ms, undefined, { signal: context.signal });
      yield { index, text };
    }
    end(task);
  }
  return studio.implement({
    charge: work,
    render: work,
    brief: work,
    append: work,
    ping: (context) => begin({ name: 'ping' }, context),
    count: (task, context) => parts(task, context),
    replay: (task, context) => parts(task, context),
    transcribe: (task, file, context) => parts(task, context, file),
    digest: (file) => hashOf(file),
  });
}

async function hashOf(file) {
  const hash = createHash('sha256');
  for await (const chunk of file) hash.update(chunk);
  return hash.digest('hex');
}

/** Serves each of `jobsByName` at /NAME. The header `x-tenant` stands in for a login. */
export function createGateway(node, jobsByName, options) {
  const authenticate = ({ headers }) => headers['x-tenant'] && { tenant: headers['x-tenant'], user: { id: 'ada' } };
  const gateway = new HttpGateway(node, { authenticate, ...options });
  const all = { submit: true, status: true, watch: true, result: true, cancel: true, list: true };
  for (const [name, jobs] of Object.entries(jobsByName)) gateway.routes(`/${name}`, jobs.methods, all);
  return gateway;
}

/** A service whose handler a test writes itself. */
export const desk = defineService(
  'DeskService',
  {
    pay: { input: Task, output: z.string() },
    draw: { input: Task, output: z.string(), idempotent: true },
    drawOnce: { input: Task, output: z.string(), maxAttempts: 1 },
    shout: { input: z.object({ name: z.string().transform((name) => name.toUpperCase()) }), output: z.string() },
    scan: { input: [Task, File], output: z.string(), idempotent: true },
    recite: { input: Parts, output: stream(Part) },
  },
  { error: z.object({ kind: z.literal('declined'), name: z.string() }) },
);

/** Calls `handle` in each run, with the request's fields and its context. `recite` does so between its items. */
export function deskService(handle) {
  async function work(task, { tenant, user, jobId, metadata }, file) {
    await handle({ ...task, tenant, user, jobId, metadata, fileHash: file && (await hashOf(file)) });
    return `done ${task.name}`;
  }
  const withoutFile = (task, context) => work(task, context);
  return desk.implement({
    pay: withoutFile,
    draw: withoutFile,
    drawOnce: withoutFile,
    shout: withoutFile,
    scan: (task, file, context) => work(task, context, file),
    async *recite(task, context) {
      for (let index = task.first; index < task.parts; index++) {
        if (index > 0) await work(task, context);
        yield { index, text: '' };
      }
    },
  });
}
