/** Offers a gRPC service to the callers of an RpcNet cluster. */
import * as grpc from '@grpc/grpc-js';
import { type CallContext, type ErrorCode, type MethodRegistration, RpcError, type ServiceRegistration } from 'rpcnet';
import { type Bridge, bridgedCode, type ErrorListener, expectWhole, printError, traceOf } from './bridge.ts';

/** Returns an RpcNet service that forwards each call to `client`. */
export function callGrpc(
  bridge: Bridge,
  client: grpc.Client,
  onError: ErrorListener = printError,
): ServiceRegistration {
  const methods = bridge.map((pair): MethodRegistration => {
    const { method } = pair;
    const target = { ...pair, client, onError };
    if (method.kind === 'unary') return { kind: 'unary', method, handle: unary.bind(null, target) };
    return { kind: 'serverStreaming', method, handle: stream.bind(null, target) };
  });
  const name = bridge[0]?.method.name.replace(/\.[^.]*$/, '') ?? '';
  return { name, methods };
}

type Target = Bridge[number] & {
  readonly client: grpc.Client;
  readonly onError: ErrorListener;
};

async function unary(target: Target, request: unknown, context: CallContext) {
  const args = argumentsOf(target, request, context);
  try {
    return await new Promise((resolve, reject) => {
      const call = target.client.makeUnaryRequest(...args, (error, response) =>
        error ? reject(error) : resolve(response),
      );
      context.signal.addEventListener('abort', () => call.cancel());
    });
  } catch (error) {
    throw toRpcError(target, error as grpc.ServiceError, context);
  }
}

async function* stream(target: Target, request: unknown, context: CallContext) {
  const args = argumentsOf(target, request, context);
  const call = target.client.makeServerStreamRequest(...args);
  // cancel() emits an error, even after the loop has stopped listening.
  call.on('error', () => {});
  context.signal.addEventListener('abort', () => call.cancel());
  try {
    yield* call;
  } catch (error) {
    throw toRpcError(target, error as grpc.ServiceError, context);
  } finally {
    call.cancel();
  }
}

function argumentsOf({ grpcMethod }: Target, request: unknown, context: CallContext) {
  context.signal.throwIfAborted();
  const { path, requestSerialize, responseDeserialize } = grpcMethod;
  const bytes = requestSerialize(request);
  expectWhole(request, grpcMethod.requestDeserialize(bytes), 'request');
  const metadata = new grpc.Metadata();
  for (const [key, value] of Object.entries(traceOf(context.metadata))) {
    metadata.set(key, value);
  }
  const options = { deadline: Date.now() + context.remainingMs() };
  return [path, () => bytes, responseDeserialize, request, metadata, options] as const;
}

function toRpcError({ method, onError }: Target, error: grpc.ServiceError, context: CallContext): unknown {
  if (context.signal.aborted) return context.signal.reason;
  onError(method.name, error);
  const code = bridgedCode((grpc.status[error.code] ?? 'UNKNOWN') as ErrorCode);
  // gRPC does not say whether the service has run the call.
  const retryable = method.idempotent ? undefined : false;
  return new RpcError(code, `${method.name} failed`, { retryable });
}
