// Tries the installed package on another system: a server, a client and a cluster. Usage: node smoke.js TRANSPORT HOST
import assert from 'node:assert/strict';
import { Client, createDevelopmentCertificates, defineService, Server, stream } from 'rpcnet';
import { joinCluster } from 'rpcnet/cluster';
import { z } from 'zod';

const transport = z.enum(['auto', 'tls', 'quic']).parse(process.argv[2]);
const listen = `${process.argv[3]}:0`;
const { node, ca } = await createDevelopmentCertificates();
const identity = { ...node, ca: ca.cert };
const smoke = defineService('Smoke', {
  echo: { input: z.string(), output: z.string() },
  count: { input: z.number(), output: stream(z.number()) },
  name: { input: z.null(), output: z.string(), idempotent: true },
});

await tryServer();
await tryCluster();
console.log(`${transport} works on ${process.platform}`);

async function tryServer(): Promise<void> {
  await using first = new Server({ ...identity, transport }).register(serviceOf('first'));
  const address = await first.listen(listen);
  await using connection = await Client.connect(address, { ...identity, transport });
  const client = smoke.client(connection);
  const texts = [...Array.from({ length: 200 }, (_, index) => `call ${index}`), 'large '.repeat(300_000)];
  assert.deepEqual(await Promise.all(texts.map((text) => client.echo(text))), texts);
  let count = 0;
  for await (const item of client.count(10_000)) assert.equal(item, count++);
  assert.equal(count, 10_000);
  await first.close();
  await using second = new Server({ ...identity, transport }).register(serviceOf('second'));
  await second.listen(address);
  assert.equal(await client.name(null), 'second');
}

async function tryCluster(): Promise<void> {
  const common = { identity, listen, server: { transport } };
  await using gateway = await joinCluster(common);
  const worker = { ...common, seeds: [gateway.server.address ?? ''], tags: { role: 'worker' } };
  const pool = smoke.client(gateway.workers.channel());
  await using first = await joinCluster({ ...worker, services: [serviceOf('first')] });
  assert.equal(await pool.name(null), 'first');
  await using _second = await joinCluster({ ...worker, services: [serviceOf('second')] });
  await first.close();
  assert.equal(await pool.name(null), 'second');
}

function serviceOf(name: string): ReturnType<typeof smoke.implement> {
  return smoke.implement({
    echo: (text) => text,
    async *count(to) {
      for (let item = 0; item < to; item++) yield item;
    },
    name: () => name,
  });
}
