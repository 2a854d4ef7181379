// A Redis with a replica, and a Sentinel that fails over only when a test lets it.
import type { TestContext } from 'node:test';
import { DURABLE, RedisServer } from './redis-server.ts';
import { startScene, until } from './scene.ts';

const REPLICATED = [...DURABLE, '--repl-diskless-sync-delay', '0'];
/** The name by which Sentinel knows the primary. */
export const GROUP = 'jobs';
/** So long that a loaded machine causes no failover of its own. */
const PATIENT_MS = 600_000;

/** Starts a scene whose Redis has a replica. */
export async function startPair(t: TestContext) {
  const scene = await startScene(t, { redis: REPLICATED });
  const primary = scene.redis;
  const replica = await RedisServer.start([...REPLICATED, '--replicaof', '127.0.0.1', `${primary.port}`]);
  t.after(() => replica.kill());
  await until(() => replica.info('master_link_status'), 'up');
  return { scene, primary, replica };
}

/** `WAIT` covers the writes up to the last one of its own connection. */
export function waitForReplica(primary: RedisServer): Promise<void> {
  return primary.use(async (client) => {
    await client.set('marker', 1);
    await client.wait(1, 0);
  });
}

/** Resolves when the Sentinel could promote the replica. */
export async function startSentinel(t: TestContext, { primary }): Promise<RedisServer> {
  const sentinel = await RedisServer.startSentinel([
    `sentinel monitor ${GROUP} 127.0.0.1 ${primary.port} 1`,
    `sentinel down-after-milliseconds ${GROUP} ${PATIENT_MS}`,
    `sentinel failover-timeout ${GROUP} 15000`,
  ]);
  t.after(() => sentinel.kill());
  await until(async () => {
    const [replica] = await sentinel.call('SENTINEL', 'REPLICAS', GROUP);
    return fieldOf(replica, 'master-link-status');
  }, 'ok');
  return sentinel;
}

/** Lets the Sentinel notice that the primary is gone, and resolves when it has promoted the replica. */
export async function replacePrimary(sentinel: RedisServer, { replica }): Promise<void> {
  await sentinel.call('SENTINEL', 'SET', GROUP, 'down-after-milliseconds', 2_000);
  await until(() => primaryPortOf(sentinel), replica.port);
  await sentinel.call('SENTINEL', 'SET', GROUP, 'down-after-milliseconds', PATIENT_MS);
}

export function addressOf(sentinel: RedisServer) {
  return { sentinels: [{ host: '127.0.0.1', port: sentinel.port }], name: GROUP };
}

/** This port changes when the Sentinel announces the end of a failover. */
export async function primaryPortOf(sentinel: RedisServer): Promise<number> {
  return Number(fieldOf(await sentinel.call('SENTINEL', 'MASTER', GROUP), 'port'));
}

/** Reads a reply in which names and values alternate. */
function fieldOf(reply: string[], name: string): string | undefined {
  return reply[reply.indexOf(name) + 1];
}
