import { Server } from '../../../src/node/server.ts';
import { Client } from '../../../src/rpc/client/client.ts';
import type { ClientOptions } from '../../../src/rpc/client/client-options.ts';
import type { ServerOptions } from '../../../src/rpc/server/server-options.ts';

export const SILENT: NonNullable<ServerOptions['logger']> = { debug() {}, info() {}, warn() {}, error() {} };

/** A server whose method `who` says whether it knows the caller's certificate. */
export function whoServer(options: ServerOptions): Server {
  return new Server({ logger: SILENT, ...options }).registerRaw('who', (_, { peer }) =>
    Buffer.from(peer.certificate ? 'known' : 'anonymous'),
  );
}

export async function askWho(address: string, options: ClientOptions): Promise<string> {
  await using client = await Client.connect(address, options);
  return String(Buffer.from(await client.callRaw('who', Buffer.alloc(0))));
}

/** Starts a server, and calls it once. */
export async function callOnce(serverOptions: ServerOptions, clientOptions: ClientOptions): Promise<string> {
  await using server = whoServer(serverOptions);
  return await askWho(await server.listen('127.0.0.1:0'), clientOptions);
}
