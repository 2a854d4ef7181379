import type { StandardSchema } from '../../src/codecs/schemas/standard-schema.ts';
import { type ClusterNode, joinCluster } from '../../src/node/join-cluster.ts';
import { defineService } from '../../src/rpc/services/defined-service.ts';
import { createDevelopmentCertificates } from '../../src/transports/certs/development-certificates.ts';

const input: StandardSchema<{ room: string }> = {
  '~standard': { version: 1, validate: (value) => ({ value: value as { room: string } }) },
};
const Tagged = defineService('Tagged', { say: { input, ownerOf: 'room' } });
const Plain = defineService('Plain', { say: { input } });

/** The CPU time of a call with `ownerOf` in its definition, beside one with `affinity`: a caller and three workers in this process. */
export async function compareKeyedCalls(): Promise<void> {
  const { ca, node } = await createDevelopmentCertificates();
  const common = { identity: { cert: node.cert, key: node.key, ca: ca.cert }, closeOnSignal: false } as const;
  const caller = await joinCluster(common);
  const handler = { say: async (): Promise<void> => {} };
  const options = { ...common, seeds: [caller.server.address as string], tags: { role: 'worker' } };
  const workers: ClusterNode[] = [];
  while (workers.length < 3)
    workers.push(await joinCluster({ ...options, services: [Tagged.implement(handler), Plain.implement(handler)] }));
  const [tagged, plain] = [caller.client(Tagged), caller.client(Plain)];
  const rounds: { readonly tag: number; readonly affinity: number }[] = [];
  for (let round = -WARM_UP_ROUNDS; round < ROUNDS; round++) {
    const tag = await microsecondsOf((room) => tagged.say({ room }));
    const affinity = await microsecondsOf((room) => plain.say({ room }, { affinity: { ownerOf: room } }));
    if (round >= 0) rounds.push({ tag, affinity });
  }
  const { tag = 0, affinity = 0 } = rounds.sort((a, b) => a.tag / a.affinity - b.tag / b.affinity)[ROUNDS >> 1] ?? {};
  console.log(
    `CPU for a call at a key's owner, in the median of ${ROUNDS} rounds: ${tag.toFixed(1)} µs with the tag, ${affinity.toFixed(1)} µs with affinity (${(tag / affinity).toFixed(2)})`,
  );
  await Promise.all([caller, ...workers].map((one) => one.close()));
}

async function microsecondsOf(call: (room: string) => Promise<void>): Promise<number> {
  const before = process.cpuUsage();
  let made = 0;
  const loop = async (): Promise<void> => {
    while (made < CALLS) await call(`room-${made++ % 1_000}`);
  };
  await Promise.all(Array.from({ length: 64 }, loop));
  const { user, system } = process.cpuUsage(before);
  return (user + system) / CALLS;
}

const CALLS = 10_000;
const WARM_UP_ROUNDS = 4;
const ROUNDS = 15;
