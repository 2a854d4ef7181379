// npm run bench -- mesh: requests through three services of two processes each, beside the same mesh in other libraries.
import { mkdirSync } from 'node:fs';
import { parseArgs } from 'node:util';
import { createDevelopmentCertificates } from '../../src/index.ts';
import { exitWith, positive } from '../shared/flags.ts';
import { describeMachine, pinnedVersions } from '../shared/machine.ts';
import { findProgram } from '../shared/nats-broker.ts';
import { Mesh } from './mesh.ts';
import { formatColdStart, formatFigures, formatRatios, type LoadResult } from './report.ts';
import { LIBRARIES, type Library } from './shop.ts';

const TRANSPORTS = ['auto', 'quic', 'tls'] as const;
const FULL_PLAN = { rounds: '40', ms: '250', coldRequests: 5_000, warmUpRequests: 45_000, settleMs: 1_000 };
const QUICK_PLAN = { rounds: '2', ms: '100', coldRequests: 100, warmUpRequests: 200, settleMs: 100 };
const COLD = { inFlight: 8, turns: 5 };
const PEERS = (Object.keys(LIBRARIES) as Library[]).filter((library) => library !== 'rpcnet');

const { values } = parseArgs({
  options: {
    loads: { type: 'string', default: '1,8,64' },
    peers: { type: 'string' },
    rounds: { type: 'string' },
    ms: { type: 'string' },
    transport: { type: 'string', default: 'auto' },
    profile: { type: 'string' },
    quick: { type: 'boolean', default: false },
  },
});
const plan = values.quick ? QUICK_PLAN : FULL_PLAN;
const loads = values.loads.split(',').map((text) => positive('loads', text));
const [roundCount, roundMs] = [positive('rounds', values.rounds ?? plan.rounds), positive('ms', values.ms ?? plan.ms)];
const transport =
  TRANSPORTS.find((name) => name === values.transport) ??
  exitWith(`Expected --transport to be one of ${TRANSPORTS.join(', ')}, got ${values.transport}`);
if (values.profile !== undefined) mkdirSync(values.profile, { recursive: true });

const machine = describeMachine();
const { ca, node } = await createDevelopmentCertificates();
const identity = { cert: node.cert, key: node.key, ca: ca.cert };
const peers = await choosePeers();
const rpcnet = new Mesh('rpcnet');
const meshes = [rpcnet, ...peers.map((library) => new Mesh(library))];
try {
  console.error('starting');
  await Promise.all(meshes.map((mesh) => mesh.start({ identity, transport })));
  const coldMs = await measureColdStart();
  console.error('warming up');
  for (const mesh of meshes) await mesh.warmUp(plan.warmUpRequests);
  const results: LoadResult[] = [];
  for (const inFlight of loads) results.push(await measureRounds(inFlight));
  printResults(results);
  console.log(`\n${formatColdStart(plan.coldRequests, coldMs)}`);
} finally {
  await Promise.all(meshes.map((mesh) => mesh.end()));
}

async function choosePeers(): Promise<readonly Library[]> {
  const parse = (name: string): Library =>
    PEERS.find((peer) => peer === name) ??
    exitWith(`Expected --peers to name some of ${PEERS.join(', ')}, got ${name}`);
  const chosen = [...new Set(values.peers?.split(',').map(parse) ?? PEERS)];
  if (!chosen.includes('nats') || (await findProgram()) !== undefined) return chosen;
  console.error('NATS is skipped: there is no nats-server on the PATH');
  return chosen.filter((peer) => peer !== 'nats');
}

/** Returns the milliseconds of each library's first requests, before V8 has compiled it. The meshes alternate here too. */
async function measureColdStart(): Promise<ReadonlyMap<Library, number>> {
  const elapsedMs = new Map<Library, number>();
  for (let turn = 0; turn < COLD.turns; turn++)
    for (const mesh of meshes)
      elapsedMs.set(
        mesh.library,
        (elapsedMs.get(mesh.library) ?? 0) + (await mesh.time(COLD.inFlight, plan.coldRequests / COLD.turns)),
      );
  return elapsedMs;
}

/** The meshes alternate, in reverse order in every other round. */
async function measureRounds(inFlight: number): Promise<LoadResult> {
  console.error(`${inFlight} at once: ${roundCount} rounds`);
  // Another load takes other paths, which the JIT has yet to compile.
  for (const mesh of meshes) await mesh.measure(inFlight, plan.settleMs);
  const result: LoadResult = { inFlight };
  for (let round = 0; round < roundCount; round++) {
    for (const mesh of round % 2 === 0 ? meshes : meshes.toReversed()) {
      const figures = await (mesh === rpcnet && values.profile !== undefined
        ? mesh.profile(inFlight, roundMs)
        : mesh.measure(inFlight, roundMs));
      result[mesh.library] = [...(result[mesh.library] ?? []), figures];
    }
  }
  if (values.profile !== undefined) await rpcnet.writeProfiles(values.profile, inFlight);
  return result;
}

function printResults(results: readonly LoadResult[]): void {
  const versions = Object.entries(pinnedVersions(['moleculer', 'undici', '@grpc/grpc-js', '@nats-io/transport-node']));
  console.log(`\n${machine.cores} cores, Node.js ${machine.node}, load ${machine.loadBefore.toFixed(1)} before.`);
  console.log(
    `RpcNet ${machine.rpcnet} with the transport ${transport}; ${versions.map((pair) => pair.join(' ')).join(', ')}.`,
  );
  console.log("Only Moleculer is unencrypted. The CPU of NATS is without its broker's.");
  console.log(`Medians of ${roundCount} rounds of ${roundMs} ms. CPU is for each request.`);
  if (values.profile !== undefined)
    console.log(`The profiler slowed down RpcNet only. Its profiles are in ${values.profile}.`);
  console.log(`\n${formatFigures(results)}\n\n${formatRatios(results)}`);
}
