import { once } from 'node:events';
import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { Pool } from 'undici';
import { createHandler, createRoundRobin, TIMEOUT_MS } from './plain-services.ts';
import type { Confirmation, MeshNode, NodeSettings } from './shop.ts';

/** Serves JSON with `node:https`, and calls with undici on connections that stay open. */
export async function joinMesh(
  { tier, seeds, identity: { cert, key, ca } }: NodeSettings,
  onCall: () => void,
): Promise<MeshNode> {
  const next = createRoundRobin(
    seeds,
    (address) =>
      new Pool(`https://${address}`, { connect: { ca, servername: 'localhost' }, headersTimeout: TIMEOUT_MS }),
  );
  const call = async (service: string, request: object): Promise<unknown> => {
    const { body } = await next(service).request({
      method: 'POST',
      path: '/',
      headers: HEADERS,
      body: JSON.stringify(request),
    });
    return body.json();
  };
  const handle = createHandler(tier, call, onCall);
  const server = createServer({ cert, key, keepAliveTimeout: 600_000 }, (request, response) => {
    let body = '';
    request.on('data', (chunk) => {
      body += chunk;
    });
    request.on('end', async () => response.end(JSON.stringify(await handle(JSON.parse(body)))));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return {
    address: `${tier}@127.0.0.1:${(server.address() as AddressInfo).port}`,
    place: (order) => call('orders', order) as Promise<Confirmation>,
  };
}

const HEADERS = { 'content-type': 'application/json' };
