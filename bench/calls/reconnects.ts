import { connect, createServer, type Socket } from 'node:net';
import type { Transport } from '../../src/base/interfaces/transport.ts';
import { Client, Server } from '../../src/index.ts';
import { quicTransport } from '../../src/transports/quic/quic-transport.ts';
import { tlsTransport } from '../../src/transports/tls/tls-transport.ts';
import { startUdpProxy } from '../../test/support/udp-proxy.ts';
import type { BenchIdentity } from '../shared/contender.ts';
import { median } from '../shared/statistics.ts';

/** Medians of the time from a call without a connection to its answer, with a session ticket of an earlier connection, in microseconds. */
export interface ReconnectTimes {
  readonly transport: string;
  /** A call that goes as early as it can. */
  readonly idempotentUs: number;
  /** Any other call: it waits until the connection is open. */
  readonly otherUs: number;
}

/** What a packet takes each way. */
export const PATH_MS = 20;

/** Everything runs in this process: beside the path, its work does not count. */
export async function measureReconnects(identity: BenchIdentity, count: number): Promise<ReconnectTimes[]> {
  const times: ReconnectTimes[] = [];
  for (const [transport, startPath] of [
    [quicTransport(), startUdpPath],
    [tlsTransport(), startTcpPath],
  ] as const) {
    const { cert, key, ca } = identity;
    const server = new Server({ cert, key, transport }).registerRaw('Echo.bytes', (bytes) => bytes);
    const address = await server.listen('127.0.0.1:0');
    const path = await startPath(Number(address.slice(address.lastIndexOf(':') + 1)));
    const time = (idempotent: boolean): Promise<number> => timeReconnect(path.address, { ca, transport, idempotent });
    await time(true);
    const idempotent: number[] = [];
    const other: number[] = [];
    for (let i = 0; i < count; i++) {
      idempotent.push(await time(true));
      other.push(await time(false));
    }
    times.push({ transport: transport.name, idempotentUs: median(idempotent), otherUs: median(other) });
    await server.close({ graceMs: 0 });
    await path.close();
  }
  return times;
}

async function timeReconnect(
  address: string,
  { ca, transport, idempotent }: { readonly ca: string; readonly transport: Transport; readonly idempotent: boolean },
): Promise<number> {
  const client = new Client(address, { ca, transport });
  const startedAt = performance.now();
  await client.callRaw('Echo.bytes', Buffer.alloc(64), { idempotent });
  const us = (performance.now() - startedAt) * 1_000;
  // The next session ticket comes after the handshake, which an early call does not wait for.
  await new Promise((resolve) => setTimeout(resolve, PATH_MS * 4));
  await client.close();
  return us;
}

interface Path {
  readonly address: string;
  close(): Promise<void>;
}

function startUdpPath(port: number): Promise<Path> {
  return startUdpProxy(port, { next: () => 0.5 }, { delayMs: PATH_MS });
}

async function startTcpPath(port: number): Promise<Path> {
  const server = createServer({ noDelay: true }, (client) => {
    const upstream = connect({ port, host: '127.0.0.1', noDelay: true });
    // The system has accepted the connection at once, which would have taken a round trip.
    delay(client, upstream, performance.now() + PATH_MS * 2);
    delay(upstream, client, 0);
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  const address = server.address();
  return {
    address: `127.0.0.1:${typeof address === 'object' ? address?.port : address}`,
    close: () => new Promise((resolve) => server.close(() => resolve())),
  };
}

/** Passes on what comes from one socket to the other, as if it had been sent at `openAt` or later. */
function delay(from: Socket, to: Socket, openAt: number): void {
  const later = (task: () => void): void => void setTimeout(task, Math.max(0, openAt - performance.now()) + PATH_MS);
  from.on('data', (bytes) => later(() => to.write(bytes)));
  from.on('close', () => later(() => to.destroy()));
  from.on('error', () => undefined);
}
