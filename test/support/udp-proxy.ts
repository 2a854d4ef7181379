import { createSocket, type RemoteInfo, type Socket } from 'node:dgram';
import type { Random } from '../../src/base/interfaces/environment.ts';

/** How the proxy treats datagrams, in both directions. */
export interface UdpProxyConditions {
  /** The port at which it takes them from clients. Default: any that is free for UDP. */
  readonly port?: number;
  /** The share that is lost, from 0 to 1. */
  readonly loss?: number;
  /** The share that arrives twice, from 0 to 1. */
  readonly duplicates?: number;
  readonly delayMs?: number;
  /** Up to this much more, drawn for each datagram, so that they overtake each other. */
  readonly jitterMs?: number;
  /** Sees every datagram, and decides whether it passes. */
  readonly passes?: (datagram: Buffer, sender: 'client' | 'server') => boolean;
}

/** A UDP proxy on loopback between clients and one server. */
export interface UdpProxy {
  /** `127.0.0.1:port` for clients. */
  readonly address: string;
  /** While true nothing passes. */
  setBlocked(blocked: boolean): void;
  /** From now on the server sees other client ports, as when a router has forgotten the old ones. Some routers drop what comes for those, others report them as closed. */
  changePorts(old?: 'silent' | 'closed'): void;
  close(): Promise<void>;
}

export async function startUdpProxy(
  serverPort: number,
  random: Random,
  conditions: UdpProxyConditions = {},
): Promise<UdpProxy> {
  const { loss = 0, duplicates = 0, delayMs = 0, jitterMs = 0, passes = () => true } = conditions;
  const upstreams = new Map<number, Socket>();
  const formerUpstreams: Socket[] = [];
  let isBlocked = false;
  let isClosed = false;
  const pass = (send: () => void): void => {
    if (isBlocked || random.next() < loss) return;
    for (let copies = random.next() < duplicates ? 2 : 1; copies > 0; copies--) {
      const wait = delayMs + jitterMs * random.next();
      if (wait === 0) send();
      else setTimeout(() => !isClosed && send(), wait);
    }
  };
  const front = createSocket('udp4');
  const upstreamFor = (client: RemoteInfo): Socket => {
    const known = upstreams.get(client.port);
    if (known !== undefined) return known;
    const upstream = createSocket('udp4');
    upstream.on(
      'message',
      (bytes) => passes(bytes, 'server') && pass(() => front.send(bytes, client.port, client.address)),
    );
    upstreams.set(client.port, upstream);
    return upstream;
  };
  front.on('message', (bytes, client) => {
    if (passes(bytes, 'client')) pass(() => upstreamFor(client).send(bytes, serverPort, '127.0.0.1'));
  });
  await new Promise<void>((resolve) => front.bind(conditions.port ?? 0, '127.0.0.1', resolve));
  return {
    address: `127.0.0.1:${front.address().port}`,
    setBlocked: (blocked) => {
      isBlocked = blocked;
    },
    changePorts: (old = 'silent') => {
      for (const upstream of upstreams.values()) formerUpstreams.push(upstream.removeAllListeners('message'));
      upstreams.clear();
      if (old === 'closed') for (const upstream of formerUpstreams.splice(0)) upstream.close();
    },
    close: async () => {
      isClosed = true;
      await Promise.all(
        [front, ...formerUpstreams, ...upstreams.values()].map(
          (socket) => new Promise<void>((resolve) => socket.close(resolve)),
        ),
      );
    },
  };
}
