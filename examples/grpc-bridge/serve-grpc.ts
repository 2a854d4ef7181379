/** Offers a service of an RpcNet cluster to gRPC callers. */
import { once } from 'node:events';
import { promisify } from 'node:util';
import * as grpc from '@grpc/grpc-js';
import { type CallOptions, type Channel, type ErrorCode, RpcError } from 'rpcnet';
import {
  type Bridge,
  bridgedCode,
  type ErrorListener,
  expectWhole,
  type Method,
  printError,
  traceOf,
} from './bridge.ts';

export interface ServeOptions {
  readonly port: number;
  /** Default: 127.0.0.1, without TLS. */
  readonly expose?: { readonly host: string; readonly credentials: grpc.ServerCredentials };
  readonly onError?: ErrorListener;
}

export interface GrpcListener {
  readonly port: number;
  /** Gives running calls `graceMs` to finish. Default: 10,000. */
  close(graceMs?: number): Promise<void>;
}

/** Starts a gRPC server that forwards each call to `channel`. */
export async function serveGrpc(
  bridge: Bridge,
  channel: Channel,
  { port, expose, onError = printError }: ServeOptions,
): Promise<GrpcListener> {
  const server = new grpc.Server();
  for (const pair of bridge) {
    const target = { ...pair, channel, onError };
    const forward = pair.method.kind === 'unary' ? unary : stream;
    // encode() has already serialized each response.
    const responseSerialize = (bytes: Buffer) => bytes;
    server.addService({ call: { ...pair.grpcMethod, responseSerialize } }, { call: forward(target) });
  }
  const { host, credentials } = expose ?? { host: '127.0.0.1', credentials: grpc.ServerCredentials.createInsecure() };
  const bind = promisify(server.bindAsync.bind(server));
  return {
    port: await bind(`${host}:${port}`, credentials),
    async close(graceMs = 10_000) {
      const timer = setTimeout(() => server.forceShutdown(), graceMs);
      await new Promise((resolve) => server.tryShutdown(resolve));
      clearTimeout(timer);
    },
  };
}

type Target = Bridge[number] & {
  readonly channel: Channel;
  readonly onError: ErrorListener;
};
type Call = grpc.ServerUnaryCall<unknown, Buffer>;

function unary(target: Target): grpc.handleUnaryCall<unknown, Buffer> {
  const { channel, method } = target;
  return async (call, respond) => {
    try {
      const options = optionsOf(call);
      const response = await channel.unary(method, call.request, options);
      respond(null, encode(target, response));
    } catch (error) {
      if (!call.cancelled) respond(toStatus(target, error));
    }
  };
}

function stream(target: Target): grpc.handleServerStreamingCall<unknown, Buffer> {
  const { channel, method } = target;
  return async (call) => {
    try {
      const options = optionsOf(call);
      for await (const item of channel.stream(method, call.request, options)) {
        if (call.write(encode(target, item))) continue;
        await once(call, 'drain', { signal: options.signal });
      }
      call.end();
    } catch (error) {
      // Unlike destroy(), this event lets the buffered items go first.
      if (!call.cancelled) call.emit('error', toStatus(target, error));
    }
  };
}

function optionsOf(call: Call): CallOptions {
  const controller = new AbortController();
  call.once('cancelled', () => controller.abort());
  const metadata = traceOf(call.metadata.getMap());
  const options = { signal: controller.signal, metadata };
  const timeoutMs = Number(call.getDeadline()) - Date.now();
  if (timeoutMs <= 0) throw new RpcError('DEADLINE_EXCEEDED', 'The deadline has passed');
  // Without a deadline, the method's own timeout applies.
  return timeoutMs === Infinity ? options : { ...options, timeoutMs };
}

function encode({ grpcMethod }: Target, response: unknown): Buffer {
  const bytes = grpcMethod.responseSerialize(response ?? {});
  expectWhole(response, grpcMethod.responseDeserialize(bytes), 'response');
  return bytes;
}

function toStatus({ method, grpcMethod, onError }: Target, thrown: unknown) {
  const error = RpcError.from(thrown);
  onError(method.name, error);
  const code = grpc.status[codeOf(method, error)];
  return { code, details: `${grpcMethod.path} failed` };
}

function codeOf(method: Method, error: RpcError): ErrorCode {
  const code = bridgedCode(error.code);
  // A typed error. To a gRPC caller, ABORTED would mean "try again".
  if (code === 'ABORTED' && error.details !== undefined) return 'FAILED_PRECONDITION';
  // gRPC callers and proxies commonly retry these two codes.
  const invitesRetry = code === 'UNAVAILABLE' || code === 'RESOURCE_EXHAUSTED';
  const canRepeat = method.idempotent || error.notTaken;
  return invitesRetry && !canRepeat ? 'UNKNOWN' : code;
}
