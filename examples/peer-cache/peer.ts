/** One of several equal peers. Each holds the keys that it owns, and serves all keys over HTTP by calling their owners. */
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { joinCluster } from 'rpcnet/cluster';
import { CacheClient, cacheService } from './generated/cache/index.ts';

const { NAME = `peer-${process.pid}`, CERT_DIR = 'certs', LISTEN = '127.0.0.1:0', PORT = '0' } = process.env;
// Two seeds, because a sole seed that restarts begins a new cluster, and serves no keys until the others find it.
const { SEED = '127.0.0.1:4001,127.0.0.1:4002' } = process.env;

const entries = new Map<string, string>();
const service = cacheService({
  get: (key) => entries.get(key),
  set: (key, value) => void entries.set(key, value),
  invalidate: (prefix) => drop((key) => key.startsWith(prefix)),
});

const node = await joinCluster({
  identity: CERT_DIR,
  nodeId: NAME,
  listen: LISTEN,
  seeds: SEED.split(','),
  tags: { role: 'worker' },
  services: [service],
});
const cache = node.client(CacheClient);

// A key that has moved is written elsewhere. If it came back later, the value here would be stale.
node.workers.onOwnersChange('CacheService', (ownerOf) => {
  const droppedCount = drop((key) => ownerOf(key)?.nodeId !== NAME);
  if (droppedCount > 0) console.log(`dropped ${droppedCount} keys that have moved`);
});

const web = createServer((request, response) => {
  respond(request, response).catch((error) => response.writeHead(503).end(`${error}\n`));
}).listen(Number(PORT), '127.0.0.1', () => {
  console.log(
    `${NAME} is at http://127.0.0.1:${(web.address() as AddressInfo).port}, and serves its peers at ${node.server.address}`,
  );
});
node.server.onClose(() => void web.close());

async function respond(request: IncomingMessage, response: ServerResponse): Promise<unknown> {
  const key = request.url?.slice(1) ?? '';
  if (request.method === 'DELETE') {
    // The keys with a prefix have many owners, so this call goes to every peer.
    const outcomes = await node.workers.broadcast(CacheClient).invalidate(key);
    const lines = outcomes.map(
      (outcome) => `${outcome.worker.nodeId}: ${outcome.ok ? `dropped ${outcome.value}` : outcome.error.code}\n`,
    );
    return response.writeHead(outcomes.every(({ ok }) => ok) ? 200 : 503).end(lines.sort().join(''));
  }
  response.setHeader('x-owner', (await node.workers.ownerOf('CacheService', key))?.nodeId ?? '');
  if (request.method === 'PUT') {
    await cache.set(key, await text(request));
    return response.writeHead(204).end();
  }
  const value = await cache.get(key);
  return response.writeHead(value === undefined ? 404 : 200).end(value);
}

function drop(isDropped: (key: string) => boolean): number {
  const keys = [...entries.keys()].filter(isDropped);
  for (const key of keys) entries.delete(key);
  return keys.length;
}
