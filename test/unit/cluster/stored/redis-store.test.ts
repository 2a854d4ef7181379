// test/ecosystem/stored runs the store's script on a real Redis.
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { type RedisCommands, redisStore } from '../../../../src/cluster.ts';

describe('redisStore', () => {
  const redis: RedisCommands = { get: async () => null, eval: async () => undefined };
  const mistakes: Record<string, () => unknown> = {
    'a URL in place of a client': () => redisStore('redis://127.0.0.1' as never, ''),
    'a client of the package redis': () => redisStore({ ...redis, evalSha: redis.eval } as never, ''),
    'a missing prefix': () => redisStore(redis, undefined as never),
    'a prefix with a lone surrogate': () => redisStore(redis, '\ud800'),
    'an unknown option': () => redisStore(redis, '', { mayLoseJobs: true } as never),
    'a text as mayLoseWrites': () => redisStore(redis, '', { mayLoseWrites: 'false' } as never),
  };
  for (const [name, create] of Object.entries(mistakes)) {
    it(`refuses ${name}`, () => assert.throws(create, { code: 'INVALID_ARGUMENT' }));
  }

  it('refuses a reply that its script cannot have sent', async () => {
    await assert.rejects(redisStore(redis, '').swap('a', undefined, '1'), /reply of the script/);
  });
});
