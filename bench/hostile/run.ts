// What one connection without credentials costs a server. Each attack meets a new process, whose code is not optimized yet.
import { parseArgs } from 'node:util';
import { Client, createDevelopmentCertificates } from '../../src/index.ts';
import { BenchProcess } from '../bench-process.ts';
import { formatTable } from '../format.ts';
import { median } from '../statistics.ts';
import { type Attack, FLOODS, type Target } from './attacks.ts';
import { type CostlyMessage, encode, findMost, isWithinBudget, MESSAGES } from './messages.ts';
import type { Harm, VictimAddresses, VictimCommand } from './victim-process.ts';

const { values } = parseArgs({
  options: {
    rounds: { type: 'string', default: '3' },
    only: { type: 'string', default: '' },
    transport: { type: 'string', default: 'tls' },
  },
});
const wanted = new RegExp(values.only);
const { ca, node } = await createDevelopmentCertificates();
const rows: string[][] = [];
const OVER_HTTP = /^JSON|letters|short strings|union|^empty objects|record|^combinations|130|pattern|bigints|64-bit|dates|byte arrays/;

for (const [name, message] of Object.entries(MESSAGES)) {
  if (!wanted.test(`message: ${name}`)) continue;
  const most = await findMost((count) => isWithinBudget(message, count));
  const bytes = encode(message, most);
  await measure(`message: ${name}`, { run: ({ client }) => Promise.allSettled([client.callRaw(message[0].name, bytes)]) }, most);
}
for (const [name, message] of Object.entries(MESSAGES)) {
  if (!OVER_HTTP.test(name) || !wanted.test(`HTTP: ${name}`)) continue;
  let most = 0;
  await harmOf({
    async run(target) {
      most = await findMost(async (count) => (await post(target, message, count)).ok);
    },
  });
  await measure(`HTTP: ${name}`, { run: (target) => post(target, message, most) }, most);
}
for (const [name, attack] of Object.entries(FLOODS)) if (wanted.test(`flood: ${name}`)) await measure(`flood: ${name}`, attack);
console.log(formatTable(['attack', 'most accepted', 'stall, ms', 'held, MB', 'peak, MB', '50 ms, 64 MB held'], rows));

async function measure(name: string, attack: Attack, most?: number): Promise<void> {
  const harms: Harm[] = [];
  for (let round = 0; round < Number(values.rounds); round++) harms.push(await harmOf(attack));
  const of = (figure: keyof Harm): number => median(harms.map((harm) => harm[figure]));
  const figures = [of('stallMs'), of('heldBytes') / 1e6, of('peakBytes') / 1e6].map((figure) => figure.toFixed(0));
  rows.push([name, most?.toLocaleString('en') ?? '', ...figures, of('stallMs') <= 50 && of('heldBytes') <= 64e6 ? 'met' : 'MISSED']);
}

async function harmOf({ run, interceptorMs = 0, isReading = false, keptRows = 0 }: Attack): Promise<Harm> {
  const victim = new BenchProcess<VictimCommand>('hostile/victim', ['--expose-gc']);
  try {
    const addresses = (await victim.ask({ kind: 'listen', ...node, interceptorMs, isReading, keptRows })) as VictimAddresses;
    await using client = await Client.connect(addresses.address, { ca: ca.cert, transport: values.transport as 'tls' | 'quic' });
    await run({ ...addresses, client, ca: ca.cert });
    return (await victim.ask({ kind: 'report' })) as Harm;
  } finally {
    await victim.end();
  }
}

function post({ httpPort }: Target, [method, request]: CostlyMessage, count: number): Promise<Response> {
  const headers = { 'content-type': 'application/json' };
  return fetch(`http://127.0.0.1:${httpPort}/${method.name}`, { method: 'POST', headers, body: JSON.stringify(request(count), toText) });
}

function toText(_key: string, value: unknown): unknown {
  if (value instanceof Uint8Array) return Buffer.from(value).toString('base64');
  return typeof value === 'bigint' ? String(value) : value;
}
