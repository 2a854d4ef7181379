/** Stands for the gRPC service that you have. It knows nothing of RpcNet. */
import { Readable } from 'node:stream';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import * as grpc from '@grpc/grpc-js';
import { loadSync } from '@grpc/proto-loader';
import type { Ledger } from './ledger.ts';

export const PROTO_FILE: string = fileURLToPath(new URL('accounts.proto', import.meta.url));

/** The service as a gRPC program loads it, with 64-bit integers as strings. */
export const definition: grpc.ServiceDefinition = loadSync(PROTO_FILE, { longs: String, defaults: true })[
  'bank.Accounts'
] as grpc.ServiceDefinition;

/** Serves the accounts of `ledger` on a free port of the loopback interface. */
export async function startOldService(ledger: Ledger): Promise<{ address: string; server: grpc.Server }> {
  type Request = { accountId: string; cents: string };
  const server = new grpc.Server();
  server.addService(definition, {
    find({ request }: grpc.ServerUnaryCall<Request, object>, respond: grpc.sendUnaryData<object>) {
      if (!ledger.has(request.accountId)) respond({ code: grpc.status.NOT_FOUND, details: 'No such account' });
      else respond(null, ledger.find(request.accountId));
    },
    deposit({ request }: grpc.ServerUnaryCall<Request, object>, respond: grpc.sendUnaryData<object>) {
      respond(null, ledger.deposit(request.accountId, BigInt(request.cents), 'by gRPC'));
    },
    entries(call: grpc.ServerWritableStream<Request, unknown>) {
      Readable.from(ledger.entries(call.request.accountId)).pipe(call);
    },
  });
  const port = await promisify(server.bindAsync.bind(server))('127.0.0.1:0', grpc.ServerCredentials.createInsecure());
  return { address: `127.0.0.1:${port}`, server };
}
