import { createSocket } from 'node:dgram';
import { type EventEmitter, once } from 'node:events';
import { createServer } from 'node:net';

/**
 * Ports of 127.0.0.1 that are free for UDP and TCP. They lie below those that the system hands out by itself: any other socket could take one of those, and a TCP
 * client blocks its port for a minute after it has closed. The port before them stays open while this process lives, which keeps other tests out of the range.
 */
export async function freePorts(count: number): Promise<number[]> {
  for (let marker = 20_000; marker < 32_000; marker += 20) {
    const reservation = createServer().listen(marker, '127.0.0.1').unref();
    if (!(await listens(reservation))) continue;
    const ports = Array.from({ length: count }, (_, index) => marker + 1 + index);
    if ((await Promise.all(ports.map(isFree))).every(Boolean)) return ports;
  }
  throw new Error(`There are no ${count} free ports in a row between 20000 and 32000.`);
}

async function isFree(port: number): Promise<boolean> {
  const sockets = [createServer().listen(port, '127.0.0.1'), createSocket('udp4').bind(port, '127.0.0.1')];
  const outcomes = await Promise.all(sockets.map(listens));
  await Promise.all(sockets.map((socket) => once(socket.close(), 'close')));
  return outcomes.every(Boolean);
}

function listens(socket: EventEmitter): Promise<boolean> {
  return once(socket, 'listening').then(
    () => true,
    () => false,
  );
}
