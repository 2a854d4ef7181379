// One process of a pipeline: HTTP gateway, two workers with a threaded handler, and a store that the threads call.
// The arguments are the role and the seed. The worker's thread loads this file too, for its default export.
import { mkdirSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { isMainThread } from 'node:worker_threads';
import { trace } from '@opentelemetry/api';
import { defineService, RpcError, threaded } from 'rpcnet';
import { createPool, joinCluster } from 'rpcnet/cluster';
import { HttpGateway } from 'rpcnet/http';
import { z } from 'zod';

const Render = defineService('Render', { page: { output: z.string(), safe: true } });
const Store = defineService('Store', {
  read: { output: z.string(), safe: true },
  fail: { input: z.object({ user: z.string().optional(), ms: z.number(), code: z.string().optional() }) },
});

export default ({ seed }) => {
  const store = createPool({ seeds: [seed] }).client(Store);
  return Render.implement({
    async page(context) {
      // Only the first attempt, at whichever worker, creates this folder.
      if (mkdirSync('attempted', { recursive: true })) throw new RpcError('UNAVAILABLE', 'warming up');
      trace.getTracer('app').startSpan('layout').end();
      return `page of ${await store.read(context.callOptions())}`;
    },
  });
};

/** Sets the user as an application's authentication does, before the handler runs. */
const authenticate = (next) => async (call) => {
  if (call.request?.user) (await import('@sentry/node')).setUser({ id: call.request.user });
  return next(call);
};

async function fail({ user, ms, code }) {
  await sleep(ms);
  throw code ? new RpcError(code, 'on purpose') : new Error(`the fault of ${user ?? 'nobody'}`);
}

async function main(role, seed) {
  if (role === 'gateway') {
    const node = await joinCluster({ listen: '127.0.0.1:0' });
    const gateway = new HttpGateway(node, { forwardHeaders: ['traceparent'] });
    gateway.route('/page', Render.methods.page).route('/fail', Store.methods.fail);
    return `${node.server.address} ${await gateway.listen('127.0.0.1:0')}`;
  }
  const service =
    role === 'worker'
      ? threaded(Render, import.meta.url, { data: { seed } })
      : Store.implement({ read: () => 'data', fail });
  await joinCluster({
    seeds: [seed],
    tags: { role: 'worker' },
    services: [service],
    server: { interceptors: [authenticate] },
  });
  return '';
}

if (isMainThread) console.log(`ready ${await main(...process.argv.slice(2))}`);
