import cluster, { type Worker } from 'node:cluster';
import { once } from 'node:events';
import { availableParallelism } from 'node:os';
import { Client, createDevelopmentAuthority, Server } from 'rpcnet';

/**
 * Servers in several processes behind one address. Their handler keeps a core busy for 10 ms, so that one process serves at most 100 calls per second.
 */
const { ROLE, CERT = '', KEY = '', CA = '', ADDRESS = '' } = process.env;
if (ROLE === 'server') await serve();
else if (ROLE === 'client') await call();
else for (const processes of [1, availableParallelism()]) await measure(processes);

/** Nothing here says that the port is shared: workers of `node:cluster` always do. */
async function serve(): Promise<void> {
  const server = new Server({ cert: CERT, key: KEY });
  server.registerRaw('Busy.work', (bytes) => {
    const until = performance.now() + 10;
    while (performance.now() < until);
    return bytes;
  });
  process.send?.(await server.listen('127.0.0.1:0'));
}

/** Once all clients are ready, keeps four calls in flight for three seconds, and says how many were answered. */
async function call(): Promise<void> {
  const client = await Client.connect(ADDRESS, { ca: CA });
  process.send?.('ready');
  await once(process, 'message');
  const until = performance.now() + 3_000;
  let answers = 0;
  const loop = async (): Promise<void> => {
    for (; performance.now() < until; answers += 1) await client.callRaw('Busy.work', Buffer.alloc(0));
  };
  await Promise.all([loop(), loop(), loop(), loop()]);
  await client.close();
  process.send?.(answers);
}

async function measure(processes: number): Promise<void> {
  const authority = await createDevelopmentAuthority();
  const { cert, key } = await authority.issue();
  const servers = Array.from({ length: processes }, () => cluster.fork({ ROLE: 'server', CERT: cert, KEY: key }));
  const [address] = await Promise.all(servers.map(messageOf));
  // Each is a process of its own, because all clients of a process reach the same server.
  const clients = Array.from({ length: 8 }, () =>
    cluster.fork({ ROLE: 'client', CA: authority.cert, ADDRESS: String(address) }),
  );
  await Promise.all(clients.map(messageOf));
  for (const client of clients) client.send('go');
  const answers = await Promise.all(clients.map(messageOf));
  const perSecond = answers.reduce<number>((sum, count) => sum + Number(count), 0) / 3;
  console.log(`${processes} server process${processes === 1 ? '' : 'es'}: ${Math.round(perSecond)} calls per second`);
  for (const worker of [...servers, ...clients]) worker.kill();
}

async function messageOf(worker: Worker): Promise<unknown> {
  const [message] = await once(worker, 'message');
  return message;
}
