// Checks what no input may do: crash a server, take memory without bound, get past a limit, or starve others with malformed requests.
// Each attack meets a new process on loopback.
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { Client, createDevelopmentCertificates } from '../../src/index.ts';
import { BenchProcess } from '../shared/bench-process.ts';
import { formatTable } from '../shared/format.ts';
import { ATTACKS, type Attack } from './attacks.ts';
import { victimMethods } from './generated/victim/index.ts';
import type { VictimAddresses, VictimCommand } from './victim-process.ts';

const MAX_BUFFERED_BYTES = 2 ** 26;
const DECODE_BUDGET_BYTES = 2 ** 26;
/** Credit that was already given can take a server to twice its total. */
const MAX_HELD_BYTES = 2 * MAX_BUFFERED_BYTES + DECODE_BUDGET_BYTES;

const { values } = parseArgs({
  options: { only: { type: 'string', default: '' }, transport: { type: 'string', default: 'tls' } },
});
const { transport } = values;
if (transport !== 'tls' && transport !== 'quic')
  throw new Error(`Expected --transport to be tls or quic, got ${transport}`);
const wanted = Object.entries(ATTACKS).filter(([name]) => new RegExp(values.only).test(name));
if (wanted.length === 0)
  throw new Error(`Expected --only to match one of these, got ${values.only}:\n${Object.keys(ATTACKS).join('\n')}`);
const { ca, node } = await createDevelopmentCertificates();
const clientOptions = { ca: ca.cert, transport } as const;

const rows: string[][] = [];
for (const [name, attack] of wanted) {
  try {
    rows.push([name, ...(await check(attack)), 'ok']);
  } catch (error) {
    console.error(`${name}: ${error}`);
    rows.push([name, '', '', 'FAILED']);
    process.exitCode = 1;
  }
}
console.log(formatTable(['attack', 'outcome', 'held, MB', 'verdict'], rows));

/** Returns the cells for the outcome and the memory. Throws if the server did not withstand the attack. */
async function check({ run, refusal, mustServeOthers, interceptorMs = 0 }: Attack): Promise<string[]> {
  const victim = new BenchProcess<VictimCommand>('hostile/victim', ['--expose-gc', '--max-old-space-size=256']);
  try {
    const addresses = (await victim.ask({
      kind: 'listen',
      ...node,
      maxBufferedBytes: MAX_BUFFERED_BYTES,
      interceptorMs,
    })) as VictimAddresses;
    await using client = await Client.connect(addresses.address, clientOptions);
    await using other = await Client.connect(addresses.address, clientOptions);
    const ping = () => other.unary(victimMethods.ping, undefined, { timeoutMs: 1_000 });
    const attacking = run({ ...addresses, client, ca: ca.cert });
    const [outcome] = await Promise.all([attacking, mustServeOthers && repeatUntil(attacking, ping)]);
    if (refusal?.test(outcome ?? '') === false) throw new Error(`Expected a refusal like ${refusal}, got ${outcome}`);
    const heldBytes = (await victim.ask({ kind: 'measure' })) as number;
    if (heldBytes > MAX_HELD_BYTES)
      throw new Error(`Expected the server to hold at most ${MAX_HELD_BYTES} bytes, got ${heldBytes}`);
    if (outcome !== undefined) await ping();
    return [outcome?.split(' ')[0] ?? '', (heldBytes / 1e6).toFixed(0)];
  } finally {
    await victim.end();
  }
}

async function repeatUntil(end: Promise<unknown>, call: () => Promise<unknown>): Promise<void> {
  const isOver = end.then(() => true);
  do await call();
  while (!(await Promise.race([isOver, sleep(10, false)])));
}
