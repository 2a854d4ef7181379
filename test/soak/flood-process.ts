import { createSocket } from 'node:dgram';
import { parseAddress } from '../../src/base/util/address.ts';
import { Server } from '../../src/node/server.ts';
import { quicTransport } from '../../src/transports/quic/quic-transport.ts';
import { scenarioInput } from '../support/child-scenario.ts';
import type { Trust } from '../support/cluster-nodes.ts';
import { hostileDatagrams } from '../support/hostile-datagrams.ts';
import { memoryInUse } from './memory.ts';

export type FloodInput =
  | { readonly role: 'server'; readonly trust: Trust }
  | { readonly role: 'flood'; readonly address: string; readonly datagrams: number; readonly perSecond: number };

const DATAGRAMS_FROM_A_PORT = 5_000;

const input = scenarioInput() as FloodInput;
if (input.role === 'server') await serve(input.trust);
else await flood(parseAddress(input.address)!.port, input.datagrams, input.perSecond);

async function serve(trust: Trust): Promise<void> {
  const server = new Server({ ...trust, transport: quicTransport(), clientAuth: 'none' });
  server.registerRaw('Flood.echo', (bytes) => bytes);
  server.registerRaw('Flood.memory', async () => Buffer.from(JSON.stringify(await memoryInUse())));
  console.log(JSON.stringify({ address: await server.listen('127.0.0.1:0') }));
}

/** Sends from ports that change all the time, and says about once a second how many datagrams have left. */
async function flood(port: number, datagrams: number, perSecond: number): Promise<void> {
  const hostile = await hostileDatagrams(1_000);
  const startedAt = performance.now();
  let saidAt = startedAt;
  for (let sent = 0; sent < datagrams; ) {
    const socket = createSocket('udp4');
    socket.on('error', () => undefined);
    await new Promise<void>((resolve) => socket.connect(port, '127.0.0.1', resolve));
    for (const end = sent + DATAGRAMS_FROM_A_PORT; sent < end; ) {
      const due = ((performance.now() - startedAt) * perSecond) / 1_000;
      for (; sent < Math.min(due, end); sent++) socket.send(hostile[sent % hostile.length] as Buffer);
      await new Promise((resolve) => setTimeout(resolve, 1));
    }
    socket.close();
    if (performance.now() - saidAt < 1_000 && sent < datagrams) continue;
    saidAt = performance.now();
    console.log(JSON.stringify({ sent }));
  }
}
