import { connect, type Msg } from '@nats-io/transport-node';
import { createHandler, TIMEOUT_MS } from './plain-services.ts';
import type { Confirmation, MeshNode, NodeSettings } from './shop.ts';

/** Exchanges JSON through the broker that is the first seed, on TLS. The replicas of a service form a queue group. */
export async function joinMesh(
  { tier, seeds: [broker = ''], identity: { ca } }: NodeSettings,
  onCall: () => void,
): Promise<MeshNode> {
  const connection = await connect({ servers: broker, tls: { ca }, noAsyncTraces: true });
  const call = async (service: string, request: object): Promise<unknown> =>
    (await connection.request(service, JSON.stringify(request), { timeout: TIMEOUT_MS })).json();
  const handle = createHandler(tier, call, onCall);
  const respond = async (message: Msg): Promise<boolean> =>
    message.respond(JSON.stringify(await handle(message.json())));
  connection.subscribe(tier, { queue: tier, callback: (_error, message) => void respond(message) });
  await connection.flush();
  return { address: broker, place: (order) => call('orders', order) as Promise<Confirmation> };
}
