// npm run bench -- mesh: requests through three services of two processes each, beside the same mesh in Moleculer.
import { mkdirSync } from 'node:fs';
import { parseArgs } from 'node:util';
import { createDevelopmentCertificates } from '../../src/index.ts';
import { exitWith, positive } from '../shared/flags.ts';
import { describeMachine, pinnedVersions } from '../shared/machine.ts';
import { Mesh } from './mesh.ts';
import { formatFigures, formatRatios, type LoadResult, type MeshFigures } from './report.ts';

const TRANSPORTS = ['auto', 'quic', 'tls'] as const;
const FULL_PLAN = { rounds: '40', ms: '250', warmUpRequests: 30_000, settleMs: 1_000 };
const QUICK_PLAN = { rounds: '2', ms: '100', warmUpRequests: 1_000, settleMs: 100 };

const { values } = parseArgs({
  options: {
    loads: { type: 'string', default: '1,8,64' },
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
const [rpcnet, moleculer] = [new Mesh('rpcnet'), new Mesh('moleculer')];
const meshes = [rpcnet, moleculer];
try {
  console.error('starting');
  await Promise.all(meshes.map((mesh) => mesh.start({ identity, transport })));
  console.error('warming up');
  for (const mesh of meshes) await mesh.warmUp(plan.warmUpRequests);
  const results: LoadResult[] = [];
  for (const inFlight of loads) results.push(await measureRounds(inFlight));
  printResults(results);
} finally {
  await Promise.all(meshes.map((mesh) => mesh.end()));
}

/** The meshes alternate, and each goes first in every other round. */
async function measureRounds(inFlight: number): Promise<LoadResult> {
  console.error(`${inFlight} at once: ${roundCount} rounds`);
  // Another load takes other paths, which the JIT has yet to compile.
  for (const mesh of meshes) await mesh.measure(inFlight, plan.settleMs);
  const result = { inFlight, rpcnet: [] as MeshFigures[], moleculer: [] as MeshFigures[] };
  const turns = [
    async () =>
      result.rpcnet.push(await (values.profile === undefined ? rpcnet.measure(inFlight, roundMs) : rpcnet.profile(inFlight, roundMs))),
    async () => result.moleculer.push(await moleculer.measure(inFlight, roundMs)),
  ];
  for (let round = 0; round < roundCount; round++) {
    for (const turn of turns) await turn();
    turns.reverse();
  }
  if (values.profile !== undefined) await rpcnet.writeProfiles(values.profile, inFlight);
  return result;
}

function printResults(results: readonly LoadResult[]): void {
  const { moleculer: peerVersion } = pinnedVersions(['moleculer']);
  console.log(`\n${machine.cores} cores, Node.js ${machine.node}, load ${machine.loadBefore.toFixed(1)} before.`);
  console.log(`RpcNet ${machine.rpcnet} with the transport ${transport}, and Moleculer ${peerVersion} on unencrypted TCP.`);
  console.log(`Medians of ${roundCount} rounds of ${roundMs} ms. CPU is for each request.`);
  if (values.profile !== undefined) console.log(`The profiler slowed down RpcNet only. Its profiles are in ${values.profile}.`);
  console.log(`\n${formatFigures(results)}\n\n${formatRatios(results)}`);
}
