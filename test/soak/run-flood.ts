// npm run soak -- flood [--datagrams 10000000] [--per-second 25000]
// A core rejects about 75,000 datagrams a second. Above what the server's share of the machine allows, clients lose their connections.
import { parseArgs } from 'node:util';
import { Client } from '../../src/rpc/client/client.ts';
import { quicTransport } from '../../src/transports/quic/quic-transport.ts';
import { type ChildScenario, startScenario } from '../support/child-scenario.ts';
import { createTrust } from '../support/cluster-nodes.ts';
import type { FloodInput } from './flood-process.ts';
import type { MemoryInUse } from './memory.ts';

const { values } = parseArgs({
  options: { datagrams: { type: 'string', default: '10000000' }, 'per-second': { type: 'string', default: '25000' } },
});
const datagrams = Number(values.datagrams);
const trust = await createTrust();
/** What the server may take from the system for it. */
const MAX_GROWTH_BYTES = 50_000_000;
const children: ChildScenario[] = [];
process.on('exit', () => children.map((child) => child.process.kill('SIGKILL')));
const server = start({ role: 'server', trust });
const { address } = (await server.nextMessage()) as { readonly address: string };
const options = { ca: trust.ca, transport: quicTransport(), defaultTimeoutMs: 20_000 };
const client = await Client.connect(address, options);
let times: number[] = [];
let isOver = false;
const calling = callUntilOver();
await new Promise((resolve) => setTimeout(resolve, 3_000));
const before = await report('before');
const flood = start({ role: 'flood', address, datagrams, perSecond: Number(values['per-second']) });
let during = before;
for (let sent = 0; sent < datagrams; ) {
  ({ sent } = (await flood.nextMessage(60_000)) as { readonly sent: number });
  // A client that comes in the middle of it is served too.
  await (await Client.connect(address, options)).close();
  during = await report(`${(sent / 1e6).toFixed(1)} million datagrams`);
}
isOver = true;
await calling;
process.exit(during.rss - before.rss < MAX_GROWTH_BYTES ? 0 : 1);

function start(input: FloodInput): ChildScenario {
  const child = startScenario('../soak/flood-process.ts', input);
  children.push(child);
  return child;
}

async function callUntilOver(): Promise<void> {
  const message = Buffer.alloc(2_000, 1);
  while (!isOver) {
    const startedAt = performance.now();
    await client.callRaw('Flood.echo', message);
    times.push(performance.now() - startedAt);
    await new Promise((resolve) => setTimeout(resolve, 1));
  }
}

async function report(when: string): Promise<MemoryInUse> {
  const sorted = times.sort((a, b) => a - b);
  times = [];
  const memory = JSON.parse(String(Buffer.from(await client.callRaw('Flood.memory', Buffer.alloc(0))))) as MemoryInUse;
  const at = (part: number): string => (sorted[Math.floor(sorted.length * part)] ?? 0).toFixed(1);
  console.log(
    `${when}: ${sorted.length} calls, median ${at(0.5)} ms, slowest ${at(0.9999)} ms; server ${mb(memory.used)} MB in use, ${mb(memory.rss)} MB of the system`,
  );
  return memory;
}

function mb(bytes: number): string {
  return (bytes / 1e6).toFixed(1);
}
