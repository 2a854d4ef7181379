import { promisify } from 'node:util';
import {
  Client,
  credentials,
  type handleServerStreamingCall,
  Server,
  ServerCredentials,
  type ServiceError,
  status,
} from '@grpc/grpc-js';
import type { Caller, HostSettings, Item } from './library.ts';

export async function serve({ address, identity: { cert, key } }: HostSettings): Promise<void> {
  const count: handleServerStreamingCall<{ first: number }, Item> = (call) => {
    let number = call.request.first;
    const timer = setInterval(() => call.write({ number: number++, nodeId: address }), 10);
    call.on('cancelled', () => clearInterval(timer));
  };
  const server = new Server();
  server.register('/Failover/count', count, encode, decode<{ first: number }>, 'serverStream');
  server.register('/Failover/wait', () => undefined, encode, decode, 'unary');
  const secure = ServerCredentials.createSsl(null, [{ cert_chain: Buffer.from(cert), private_key: Buffer.from(key) }]);
  await promisify(server.bindAsync).call(server, address, secure);
}

export async function connect({ workers, identity }: HostSettings): Promise<Caller> {
  const clientOf = (addresses: string): Client =>
    new Client(`ipv4:${addresses}`, credentials.createSsl(Buffer.from(identity.ca)), OPTIONS);
  const pool = clientOf(workers.join());
  return {
    // gRPC does not resume streams, so the application calls again.
    async *count() {
      for (let next = 0; ; )
        try {
          for await (const item of pool.makeServerStreamRequest('/Failover/count', encode, decode<Item>, {
            first: next,
          })) {
            next++;
            yield item;
          }
        } catch (error) {
          if ((error as ServiceError).code !== status.UNAVAILABLE) throw error;
        }
    },
    wait: (worker) =>
      new Promise((resolve, reject) => {
        clientOf(worker).makeUnaryRequest('/Failover/wait', encode, decode, {}, (error, value) =>
          error ? reject(error) : resolve(value),
        );
      }),
  };
}

function encode(value: unknown): Buffer {
  return Buffer.from(JSON.stringify(value));
}

function decode<T>(bytes: Buffer): T {
  return JSON.parse(bytes.toString());
}

const OPTIONS = {
  'grpc.enable_http_proxy': 0,
  'grpc.ssl_target_name_override': 'localhost',
  'grpc.service_config': JSON.stringify({ loadBalancingConfig: [{ round_robin: {} }] }),
  // By default grpc-js sends no pings, and so would not notice a vanished machine. These are RpcNet's times.
  'grpc.keepalive_time_ms': 5_000,
  'grpc.keepalive_timeout_ms': 20_000,
};
