import { Server } from '../../src/node/server.ts';
import { Client } from '../../src/rpc/client/client.ts';
import type { MethodRegistration } from '../../src/rpc/services/service.ts';
import { TestNetwork } from '../../src/testing.ts';

export interface TestPair {
  readonly network: TestNetwork;
  readonly server: Server;
  readonly client: Client;
}

/** A server with these methods that listens, and a client of it, on a test network of their own. */
export async function startPair(registrations: readonly MethodRegistration[]): Promise<TestPair> {
  const network = new TestNetwork({ latencyMs: 0 });
  const server = new Server({ cert: 'cert', key: 'key', runtime: network.host('server') });
  for (const registration of registrations) server.registerMethod(registration);
  await network.run(server.listen('server:1'));
  return { network, server, client: new Client('server:1', { runtime: network.host('client') }) };
}
