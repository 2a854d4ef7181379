import { promisify } from 'node:util';
import {
  Client,
  credentials,
  type handleUnaryCall,
  Server,
  ServerCredentials,
  type ServerUnaryCall,
} from '@grpc/grpc-js';
import protobuf from 'protobufjs';
import { createHandler, createRoundRobin, TIMEOUT_MS } from './plain-services.ts';
import type { Confirmation, MeshNode, NodeSettings, Order } from './shop.ts';

/** Serves and calls with grpc-js and protobuf, on TLS. A handler's calls inherit its deadline and cancellation. */
export async function joinMesh(
  { tier, seeds, identity: { cert, key, ca } }: NodeSettings,
  onCall: () => void,
): Promise<MeshNode> {
  const next = createRoundRobin(
    seeds,
    (address) => new Client(`ipv4:${address}`, credentials.createSsl(Buffer.from(ca)), OPTIONS),
  );
  const call = (service: string, request: object, parent?: ServerUnaryCall<Order, object>): Promise<unknown> =>
    new Promise((resolve, reject) => {
      const options = parent ? { parent } : { deadline: Date.now() + TIMEOUT_MS };
      next(service).makeUnaryRequest(PATH, ORDER.encode, CONFIRMATION.decode, request, options, (error, value) =>
        error ? reject(error) : resolve(value),
      );
    });
  const handle = createHandler(tier, call, onCall);
  const respond: handleUnaryCall<Order, object> = async (context, done) =>
    done(null, await handle(context.request, context));
  const server = new Server(OPTIONS);
  server.register(PATH, respond, CONFIRMATION.encode, ORDER.decode, 'unary');
  const secure = ServerCredentials.createSsl(null, [{ cert_chain: Buffer.from(cert), private_key: Buffer.from(key) }]);
  const port = await promisify(server.bindAsync).call(server, '127.0.0.1:0', secure);
  return { address: `${tier}@127.0.0.1:${port}`, place: (order) => call('orders', order) as Promise<Confirmation> };
}

function codecOf<T>(fields: string): {
  readonly encode: (value: object) => Buffer;
  readonly decode: (bytes: Buffer) => T;
} {
  const type = protobuf.parse(`syntax = "proto3"; message Value { ${fields} }`).root.lookupType('Value');
  return { encode: (value) => type.encode(value).finish() as Buffer, decode: (bytes) => type.decode(bytes) as T };
}

const ORDER = codecOf<Order>(
  'uint32 orderId = 1; string item = 2; uint32 quantity = 3; string card = 4; uint32 cents = 5;',
);
const CONFIRMATION = codecOf<Confirmation>(
  'string reservation = 1; uint32 quantity = 2; string receipt = 3; uint32 cents = 4;',
);
const PATH = '/Shop/handle';
const OPTIONS = {
  'grpc.enable_channelz': 0,
  'grpc.enable_http_proxy': 0,
  'grpc.ssl_target_name_override': 'localhost',
};
