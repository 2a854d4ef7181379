// npm run bench -- http: the CPU that HttpGateway takes for a request, beside Fastify calling the same client.
import { deepStrictEqual } from 'node:assert';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { type Dispatcher, Pool } from 'undici';
import { createDevelopmentCertificates } from '../../src/index.ts';
import { percentile } from '../cluster/percentile.ts';
import { BenchProcess } from '../shared/bench-process.ts';
import { runClosedLoop } from '../shared/closed-loop.ts';
import { exitWith, positive } from '../shared/flags.ts';
import { formatRatio, formatTable, formatTime } from '../shared/format.ts';
import { describeMachine, pinnedVersions } from '../shared/machine.ts';
import { createRows } from '../shared/rows.ts';
import { median } from '../shared/statistics.ts';
import type { NodeCommand, Settings } from './node-process.ts';

interface Workload {
  readonly name: string;
  readonly request: Dispatcher.RequestOptions;
  readonly response: unknown;
  readonly warmUpRequests: number;
}

/** An HTTP server, and the connections to it. */
interface Front {
  readonly child: BenchProcess<NodeCommand>;
  readonly pool: Pool;
}

const DEFINITIONS = ['generated', 'zod'] as const;
const IN_FLIGHT = 8;
const PROFILE_MS = 3_000;
const WORKLOADS: readonly Workload[] = [
  {
    name: 'small GET',
    request: { method: 'GET', path: '/list?table=small' },
    response: createRows(1),
    warmUpRequests: 20_000,
  },
  { name: 'small POST', request: post('/list', { table: 'small' }), response: createRows(1), warmUpRequests: 20_000 },
  {
    name: 'returns 100 rows',
    request: post('/list', { table: 'large' }),
    response: createRows(100),
    warmUpRequests: 500,
  },
  { name: 'takes 100 rows', request: post('/save', { rows: createRows(100) }), response: 100, warmUpRequests: 500 },
];

const { values } = parseArgs({
  options: {
    only: { type: 'string' },
    rounds: { type: 'string' },
    ms: { type: 'string', default: '200' },
    profile: { type: 'string' },
    quick: { type: 'boolean', default: false },
  },
});
const [roundCount, roundMs] = [
  positive('rounds', values.rounds ?? (values.quick ? '1' : '21')),
  positive('ms', values.ms),
];
const definitions = DEFINITIONS.filter((name) => (values.only ?? name) === name);
if (definitions.length === 0) exitWith(`Expected --only to be one of ${DEFINITIONS.join(', ')}, got ${values.only}`);
if (values.profile !== undefined) mkdirSync(values.profile, { recursive: true });

const machine = describeMachine();
const { ca, node } = await createDevelopmentCertificates();
const rows: string[][] = [];
for (const definition of definitions)
  rows.push(...(await compare({ definition, identity: { cert: node.cert, key: node.key, ca: ca.cert } })));
console.log(`\n${machine.cores} cores, Node.js ${machine.node}, load ${machine.loadBefore.toFixed(1)} before.`);
console.log(
  `RpcNet ${machine.rpcnet} and Fastify ${pinnedVersions(['fastify']).fastify}, with ${IN_FLIGHT} requests at once.`,
);
console.log(`CPU of the HTTP server's process for each request: medians of ${roundCount} rounds of ${roundMs} ms.\n`);
console.log(
  formatTable(['definition', 'request', 'HttpGateway', 'Fastify', 'ratio', 'middle half of the rounds'], rows),
);

async function compare(settings: Settings): Promise<string[][]> {
  const children: BenchProcess<NodeCommand>[] = [];
  const start = async (
    command: NodeCommand,
  ): Promise<{ readonly child: BenchProcess<NodeCommand>; readonly address: string }> => {
    const child = new BenchProcess<NodeCommand>('http/node');
    children.push(child);
    return { child, address: (await child.ask(command)) as string };
  };
  try {
    const { address: worker } = await start({ kind: 'worker', settings });
    const servers = await Promise.all(
      (['gateway', 'fastify'] as const).map((kind) => start({ kind, settings, worker })),
    );
    const fronts = servers.map(({ child, address }) => ({ child, pool: new Pool(`http://${address}`) })) as [
      Front,
      Front,
    ];
    for (const workload of WORKLOADS) for (const front of fronts) await warmUp(front, workload);
    const table: string[][] = [];
    for (const workload of WORKLOADS)
      table.push([settings.definition, workload.name, ...(await measureRounds(fronts, workload))]);
    if (values.profile !== undefined) await writeProfiles(fronts[0], join(values.profile, settings.definition));
    return table;
  } finally {
    await Promise.all(children.map((child) => child.end()));
  }
}

/** @throws AssertionError when the response is wrong */
async function warmUp(front: Front, { request, response, warmUpRequests }: Workload): Promise<void> {
  deepStrictEqual(JSON.parse(Buffer.from(await send(front, request)).toString()), JSON.parse(JSON.stringify(response)));
  for (let done = 0; done < warmUpRequests && !values.quick; ) done += await load(front, request, roundMs);
}

/** The servers alternate, and each goes first in every other round. Ratios are taken within a round. */
async function measureRounds([gateway, fastify]: readonly [Front, Front], { request }: Workload): Promise<string[]> {
  const [own, peer]: [number[], number[]] = [[], []];
  const turns = [
    async () => own.push(await cpuPerRequest(gateway, request)),
    async () => peer.push(await cpuPerRequest(fastify, request)),
  ];
  for (let round = 0; round < roundCount; round++) for (const turn of turns.reverse()) await turn();
  const ratios = own.map((cpuUs, round) => cpuUs / (peer[round] as number));
  const range = [0.25, 0.75].map((share) => formatRatio(percentile(ratios, share))).join(' to ');
  return [formatTime(median(own)), formatTime(median(peer)), formatRatio(median(ratios)), range];
}

async function cpuPerRequest(front: Front, request: Dispatcher.RequestOptions): Promise<number> {
  const usage = (): Promise<number> => front.child.ask({ kind: 'usage' }) as Promise<number>;
  const before = await usage();
  const count = await load(front, request, roundMs);
  return ((await usage()) - before) / count;
}

async function writeProfiles(front: Front, prefix: string): Promise<void> {
  for (const { name, request } of WORKLOADS) {
    await front.child.ask({ kind: 'startProfile' });
    await load(front, request, PROFILE_MS);
    await front.child.ask({ kind: 'writeProfile', path: `${prefix}-${name.replaceAll(' ', '-')}.cpuprofile` });
  }
}

/** Returns how many requests were answered. */
async function load(front: Front, request: Dispatcher.RequestOptions, ms: number): Promise<number> {
  return (await runClosedLoop(async () => void (await send(front, request)), IN_FLIGHT, ms)).operations;
}

async function send({ pool }: Front, request: Dispatcher.RequestOptions): Promise<ArrayBuffer> {
  const { statusCode, body } = await pool.request(request);
  if (statusCode !== 200)
    throw new Error(`Expected status 200 for ${request.path}, got ${statusCode}: ${await body.text()}`);
  return body.arrayBuffer();
}

function post(path: string, body: object): Dispatcher.RequestOptions {
  return { method: 'POST', path, headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) };
}
