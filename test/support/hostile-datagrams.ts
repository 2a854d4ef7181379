import { randomBytes } from 'node:crypto';
import { createSocket } from 'node:dgram';
import { quicTransport } from '../../src/transports/quic/quic-transport.ts';

/**
 * What a QUIC port may get from strangers: noise, datagrams that look like QUIC, and real first datagrams of clients that never send another, whole and
 * with changed bytes. One quarter each.
 */
export async function hostileDatagrams(count: number): Promise<Buffer[]> {
  const first = await recordFirstDatagrams(Math.ceil(count / 4));
  return Array.from({ length: count }, (_, index) => {
    const real = first[(index >> 2) % first.length] as Buffer;
    if (index % 4 === 0) return real;
    if (index % 4 === 1) return changed(real, index);
    return index % 4 === 2 ? randomBytes(1 + (index % 1400)) : likeQuic(index);
  });
}

/** Lets clients connect to a port that never answers, and keeps what each sent first. */
async function recordFirstDatagrams(count: number): Promise<Buffer[]> {
  const silent = createSocket('udp4');
  const byClient = new Map<string, Buffer>();
  silent.on('message', (bytes) => {
    const clientId = bytes.toString('hex', 6, 6 + (bytes[5] as number));
    if (!byClient.has(clientId)) byClient.set(clientId, bytes);
  });
  await new Promise<void>((resolve) => silent.bind(0, '127.0.0.1', resolve));
  const address = `127.0.0.1:${silent.address().port}`;
  const connect = (): Promise<unknown> =>
    quicTransport().connect(address, { alpn: 'rpcnet-test/1', connectTimeoutMs: 200 });
  while (byClient.size < count)
    await Promise.allSettled(Array.from({ length: Math.min(64, count - byClient.size) }, connect));
  silent.close();
  return [...byClient.values()];
}

function changed(datagram: Buffer, seed: number): Buffer {
  const copy = Buffer.from(datagram);
  for (let i = 0; i <= seed % 3; i++) {
    const at = (seed * (i + 7919)) % copy.length;
    copy[at] = (copy[at] as number) ^ (1 + (seed % 255));
  }
  return copy;
}

/** The beginning of a first packet, of another version, or of a short packet, and noise behind it. */
function likeQuic(index: number): Buffer {
  const isShort = index % 3 === 0;
  const datagram = randomBytes(isShort ? 1 + (index % 60) : 1200);
  datagram[0] = (isShort ? 0x40 : 0xc0) | (index & 0x3f);
  if (isShort) return datagram;
  datagram.writeUInt32BE(index % 3 === 1 ? 1 : 0xbabababa, 1);
  datagram[5] = 8;
  return datagram;
}
