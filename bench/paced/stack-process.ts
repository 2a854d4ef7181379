// A worker or a gateway of one of the stacks that carry tokens to server-sent events.
import { once } from 'node:events';
import { createServer, type RequestListener } from 'node:http';
import type { AddressInfo } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import type { ClientReadableStream, MethodDefinition, ServerWritableStream } from '@grpc/grpc-js';
import { answerCommands } from '../shared/answer-commands.ts';
import type { BenchIdentity } from '../shared/contender.ts';
import { memoryAfterCollection } from '../shared/memory.ts';
import type { StackId } from './stack.ts';
import { nowUs } from './token-readers.ts';

export type StackCommand =
  /** Returns the address of the worker. */
  | { readonly kind: 'work'; readonly stack: StackId; readonly identity: BenchIdentity }
  /** Returns the HTTP port of the gateway. */
  | { readonly kind: 'serve'; readonly stack: StackId; readonly identity: BenchIdentity; readonly worker: string }
  /** Returns microseconds of user and system time. */
  | { readonly kind: 'cpu' }
  /** Returns a `MemoryUse`. */
  | { readonly kind: 'memory' };

answerCommands<StackCommand>(async (command) => {
  switch (command.kind) {
    case 'work':
      if (command.stack === 'floor') return '';
      return command.stack === 'grpc-js' ? grpcWorker(command.identity) : rpcnetWorker(command.identity, command.stack);
    case 'serve': {
      const { stack, identity, worker } = command;
      if (stack === 'floor') return listen(floorGateway);
      return listen(
        await (stack === 'grpc-js' ? grpcGateway(identity, worker) : rpcnetGateway(identity, stack, worker)),
      );
    }
    case 'cpu': {
      const { user, system } = process.cpuUsage();
      return user + system;
    }
    case 'memory':
      return memoryAfterCollection();
  }
});

/**
 * Each token comes from a timer of its own, and its text is the time at which it was made. A stream keeps to its schedule, and skips what it
 * has missed. If each pause began when the last token has left, a stack that sends in batches would make its streams run in step.
 */
async function* tokens(pauseMs: number): AsyncGenerator<string> {
  const startedAt = performance.now();
  for (let count = 1; ; count++) {
    const elapsedMs = performance.now() - startedAt;
    count = Math.max(count, Math.ceil(elapsedMs / pauseMs));
    await sleep(Math.ceil(count * pauseMs - elapsedMs));
    yield String(nowUs());
  }
}

/** Each process loads only its own library: a larger heap changes how often V8 collects garbage. */
async function rpcnetWorker(identity: BenchIdentity, stack: StackId): Promise<string | undefined> {
  const [{ joinCluster }, { tokensService }] = await Promise.all([
    import('../../src/cluster.ts'),
    import('./generated/tokens/index.ts'),
  ]);
  const services = [tokensService({ complete: tokens })];
  return (
    await joinCluster({ identity, server: { transport: transportOf(stack) }, tags: { role: 'worker' }, services })
  ).server.address;
}

async function rpcnetGateway(identity: BenchIdentity, stack: StackId, worker: string): Promise<RequestListener> {
  const [{ joinCluster }, { HttpGateway }] = await Promise.all([
    import('../../src/cluster.ts'),
    import('../../src/http.ts'),
  ]);
  const { tokensMethods } = await import('./generated/tokens/index.ts');
  const node = await joinCluster({ identity, server: { transport: transportOf(stack) }, seeds: [worker] });
  return new HttpGateway(node.workers.channel()).route('/', tokensMethods.complete).listener;
}

function transportOf(stack: StackId): 'quic' | 'tls' {
  return stack === 'rpcnet-tls' ? 'tls' : 'quic';
}

async function grpcWorker({ cert, key }: BenchIdentity): Promise<string> {
  const { Server, ServerCredentials } = await import('@grpc/grpc-js');
  const server = new Server();
  const complete = async (call: ServerWritableStream<string, string>): Promise<void> => {
    for await (const token of tokens(Number(call.request))) {
      if (call.cancelled) return;
      call.write(token);
    }
  };
  server.addService({ complete: GRPC_METHOD }, { complete });
  const credentials = ServerCredentials.createSsl(null, [
    { cert_chain: Buffer.from(cert), private_key: Buffer.from(key) },
  ]);
  return new Promise((resolve, reject) => {
    server.bindAsync('127.0.0.1:0', credentials, (error, port) =>
      error ? reject(error) : resolve(`127.0.0.1:${port}`),
    );
  });
}

async function grpcGateway({ ca }: BenchIdentity, worker: string): Promise<RequestListener> {
  const { credentials, makeGenericClientConstructor } = await import('@grpc/grpc-js');
  const Tokens = makeGenericClientConstructor({ complete: GRPC_METHOD }, 'Tokens');
  const client = new Tokens(worker, credentials.createSsl(Buffer.from(ca)), {
    'grpc.ssl_target_name_override': 'localhost',
  });
  return (request, response) => {
    const call = client.complete?.(String(pauseOf(request.url))) as ClientReadableStream<string>;
    call.on('data', (token: string) => response.write(toEvent(token)));
    call.on('error', () => response.destroy());
    response.on('close', () => call.cancel());
  };
}

/** Plain text without protobuf, which favors grpc-js. */
const GRPC_METHOD: MethodDefinition<string, string> = {
  path: '/Tokens/complete',
  requestStream: false,
  responseStream: true,
  requestSerialize: (text) => Buffer.from(text),
  requestDeserialize: String,
  responseSerialize: (text) => Buffer.from(text),
  responseDeserialize: String,
};

/** There is no worker: the gateway makes the tokens itself. */
const floorGateway: RequestListener = async (request, response) => {
  for await (const token of tokens(pauseOf(request.url))) {
    if (response.destroyed) return;
    response.write(toEvent(token));
  }
};

function pauseOf(url = ''): number {
  return Number(new URL(url, 'http://gateway').searchParams.get('pauseMs'));
}

function toEvent(token: string): string {
  return `data: ${JSON.stringify(token)}\n\n`;
}

async function listen(listener: RequestListener): Promise<number> {
  const server = createServer(listener).listen({ port: 0, host: '127.0.0.1', backlog: 4_096 });
  await once(server, 'listening');
  return (server.address() as AddressInfo).port;
}
