import assert from 'node:assert/strict';
import { describe, it, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { Cluster, Redis, type RedisOptions } from 'ioredis';
import { redisStore } from 'rpcnet/cluster';
import { freePorts } from '../../support/free-ports.ts';
import { RedisServer } from '../jobs/redis-server.ts';
import { needs } from '../shell.ts';

const LIMIT = { timeout: 60_000 };
const EVICTING = ['--maxmemory', '100mb', '--maxmemory-policy', 'allkeys-lru'];
const refusal = (message: RegExp) => ({ code: 'FAILED_PRECONDITION', message });

describe('redisStore on a real Redis', needs('redis-server'), () => {
  it('swaps only what it expects, and keeps an expiry', LIMIT, async (t) => {
    const redis = await connect(t, [], { stringNumbers: true, keyPrefix: 'app:' });
    const store = redisStore(redis, 'p:');
    assert.equal(await store.swap('a', '0', '1'), false);
    assert.equal(await store.swap('a', undefined, '"é😀"'), true);
    assert.equal(await store.swap('a', undefined, '2'), false);
    await redis.expire('p:a', 1_000);
    assert.equal(await store.swap('a', '"é😀"', '2'), true);
    assert.ok(Number(await redis.ttl('p:a')) > 0);
    assert.equal(await store.swap('a', '1', undefined), false);
    assert.equal(await store.swap('a', '2', undefined), true);
    assert.equal(await store.read('a'), undefined);
  });

  it('writes nothing without an append-only file, unless losses are accepted', LIMIT, async (t) => {
    const redis = await connect(t, ['--appendonly', 'no']);
    const store = redisStore(redis, '');
    const swaps = ['a', 'b'].map((key) => store.swap(key, undefined, '1'));
    await Promise.all(swaps.map((swap) => assert.rejects(swap, refusal(/It has appendonly no/))));
    assert.equal(await redis.dbsize(), 0);
    assert.equal(await redisStore(redis, '', { mayLoseWrites: true }).swap('a', undefined, '1'), true);
    assert.equal(await store.read('a'), '1');
  });

  it('refuses eviction even if losses are accepted, until it is turned off', LIMIT, async (t) => {
    const redis = await connect(t, EVICTING);
    const store = redisStore(redis, '', { mayLoseWrites: true });
    await assert.rejects(store.swap('a', undefined, '1'), refusal(/allkeys-lru/));
    await redis.config('SET', 'maxmemory-policy', 'noeviction');
    assert.equal(await store.swap('a', undefined, '1'), true);
  });

  it('notices a setting that changes later', LIMIT, async (t) => {
    const redis = await connect(t, []);
    const store = redisStore(redis, '');
    await store.swap('a', undefined, '1');
    await redis.config('SET', 'appendonly', 'no');
    await sleep(5_100);
    await assert.rejects(store.swap('a', '1', '2'), refusal(/appendonly no/));
    await assert.rejects(store.swap('a', '1', '2'), refusal(/appendonly no/));
  });

  it('works with the rights that it needs in database 0, and names a missing INFO', LIMIT, async (t) => {
    const admin = await connect(t, []);
    await admin.call('ACL', 'SETUSER', 'app', 'on', '>secret', '~p:*', '+get', '+set', '+del', '+eval');
    const redis = admin.duplicate({ username: 'app', password: 'secret', enableReadyCheck: false });
    t.after(() => redis.disconnect());
    const store = redisStore(redis, 'p:');
    await assert.rejects(store.swap('a', undefined, '1'), refusal(/\+info/));
    await admin.call('ACL', 'SETUSER', 'app', '+info');
    assert.equal(await store.swap('a', undefined, '1'), true);
    assert.equal(await store.swap('a', await store.read('a'), undefined), true);
  });

  it('works in cluster mode', LIMIT, async (t) => {
    const [busPort] = await freePorts(1);
    const mode = ['--cluster-enabled', 'yes', '--cluster-announce-ip', '127.0.0.1', '--cluster-port', String(busPort)];
    const node = await connect(t, mode);
    await node.call('CLUSTER', 'ADDSLOTSRANGE', 0, 16_383);
    while (!(await node.cluster('INFO')).includes('state:ok')) await sleep(100, undefined, { signal: t.signal });
    const cluster = new Cluster([{ host: '127.0.0.1', port: node.options.port }]);
    try {
      assert.equal(await redisStore(cluster, 'p:').swap('a', undefined, '1'), true);
    } finally {
      cluster.disconnect();
    }
  });
});

/** Starts a Redis with an append-only file and these settings, and returns a client of it. */
async function connect(t: TestContext, settings: readonly string[], options: RedisOptions = {}): Promise<Redis> {
  const server = await RedisServer.start(settings);
  const redis = new Redis(server.url, options);
  t.after(() => {
    redis.disconnect();
    return server.kill();
  });
  return redis;
}
