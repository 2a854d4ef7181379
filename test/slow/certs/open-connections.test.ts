import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import { describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { z } from 'zod';
import { joinCluster } from '../../../src/cluster.ts';
import { Client, defineService, Server, stream } from '../../../src/index.ts';
import { SILENT as logger } from '../../integration/certs/one-call.ts';
import { issue } from '../../support/company-issuer.ts';
import { available } from '../../support/transport-by-name.ts';

const by = await issue('root');
const Echo = defineService('Echo', { say: { output: z.string() }, ticks: { output: stream(z.int()) } });
const echo = Echo.implement({
  say: () => 'hello',
  async *ticks({ closing }) {
    for (let tick = 0; !closing.aborted; tick++) {
      yield tick;
      await sleep(20);
    }
  },
});
/** All tests start together, and on a slow machine they need several seconds to connect. */
const SHORT_MS = 12_000;
const untilExpired = ({ cert }) => sleep(Date.parse(new X509Certificate(cert).validTo) + 1_500 - Date.now());

/** Opens a stream, and returns a function that resolves if the stream still produces items. */
async function subscribe(client) {
  const ticks = client.ticks()[Symbol.asyncIterator]();
  const startedAt = performance.now();
  await ticks.next();
  return async () => {
    // More items than the server can have sent so far.
    const count = (performance.now() - startedAt) / 20 + 5;
    for (let read = 0; read < count; read++) assert.equal((await ticks.next()).done, false);
  };
}

async function connect(t, serverIdentity, clientOptions) {
  const server = new Server({ ...serverIdentity, clientAuth: 'require', logger }).register(echo);
  const client = new Client(await server.listen('127.0.0.1:0'), { ...clientOptions, logger });
  t.after(() => server.close({ graceMs: 0 }).then(() => client.close()));
  return { server, client: Echo.client(client) };
}

async function join(t, nodeId, { transport, validMs, ...options }) {
  const identity = await issue(nodeId, { by, nodeId, validMs });
  const node = await joinCluster({ nodeId, identity, server: { logger, transport }, ...options });
  t.after(() => node.close({ graceMs: 0 }));
  return { node, identity, seeds: [node.server.address] };
}

describe('an open connection', { concurrency: true }, () => {
  for (const transport of available('quic', 'tls')) {
    const worker = { transport, tags: { role: 'worker' }, services: [echo] };

    for (const side of ['client', 'server'])
      it(`keeps its streams but starts no call once the ${side}'s certificate has expired, over ${transport}`, async (t) => {
        const short = await issue('short', { by, validMs: SHORT_MS });
        const long = await issue('long', { by });
        const [own, served] = side === 'client' ? [short, long] : [long, short];
        const { client } = await connect(t, served, { ...own, transport });
        const expectMoreItems = await subscribe(client);
        await untilExpired(short);
        await assert.rejects(client.say(), { code: 'UNAUTHENTICATED', message: /expired/ });
        await expectMoreItems();
      });

    it(`keeps its streams but starts no call once its authority is removed, over ${transport}`, async (t) => {
      const former = await issue('former');
      const own = await issue('server', { by });
      const identity = { ...(await issue('client', { by: former })), ca: by.ca, transport };
      const { server, client } = await connect(t, { ...own, ca: by.ca + former.ca }, identity);
      const expectMoreItems = await subscribe(client);
      await server.updateCertificate({ ...own });
      await assert.rejects(client.say(), { code: 'UNAUTHENTICATED' });
      await expectMoreItems();
    });

    it(`loses no call when an authority is added, over ${transport}`, async (t) => {
      const own = await issue('server', { by });
      const { server, client } = await connect(t, own, { ...(await issue('client', { by })), transport });
      const ca = by.ca + (await issue('next')).ca;
      await client.say();
      await server.updateCertificate({ ...own, ca });
      assert.deepEqual(await Promise.all([client.say(), client.say()]), ['hello', 'hello']);
    });

    for (const joinToken of [undefined, 'a'.repeat(64)])
      it(`loses no call to a worker that renews in time, ${joinToken ? 'with' : 'without'} a join token, over ${transport}`, async (t) => {
        const { node, identity, seeds } = await join(t, 'a', { ...worker, joinToken, validMs: SHORT_MS });
        const client = (await join(t, 'b', { transport, joinToken, seeds })).node.client(Echo);
        const expectMoreItems = await subscribe(client);
        await node.server.updateCertificate({ ...(await issue('a', { by, nodeId: 'a' })) });
        let isExpired = false;
        void untilExpired(identity).then(() => (isExpired = true));
        while (!isExpired) await Promise.all([client.say(), sleep(10)]);
        await expectMoreItems();
      });

    it(`ends and refuses the calls of an expelled node until it is readmitted, over ${transport}`, async (t) => {
      const { node, identity, seeds } = await join(t, 'a', worker);
      await using stolen = new Client(seeds[0], { ...(await issue('c', { by, nodeId: 'c' })), transport });
      await using honest = new Client(seeds[0], { ...identity, transport });
      const expectMoreItems = await subscribe(Echo.client(stolen));
      await node.cluster.security.expel('c', 'stolen');
      const denied = { code: 'PERMISSION_DENIED', message: /expelled.*readmit/ };
      await assert.rejects(expectMoreItems(), denied);
      await assert.rejects(Echo.client(stolen).say(), denied);
      assert.equal(await Echo.client(honest).say(), 'hello');
      await node.cluster.security.readmit('c');
      assert.equal(await Echo.client(stolen).say(), 'hello');
    });
  }
});
