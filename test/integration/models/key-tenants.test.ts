import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ApiKeys } from '../../../src/gateways/models/api-keys.ts';
import { ModelPool, until } from './pool.ts';

const as = (key) => ({ headers: { 'x-api-key': key } });

describe('the tenant of an API key', () => {
  it('is its name or position, and neither the worker nor the log gets the key', async (t) => {
    const pool = new ModelPool(t);
    await pool.gateway({ apiKeys: ['sk-secret-1', { key: 'sk-secret-2', name: 'Ada' }], sharedCache: 'others' });
    const seen = [];
    const watch = (next) => (call) => {
      if (call.context.tenant) seen.push([call.context.tenant, call.context.metadata]);
      return next(call);
    };
    const server = await pool.server('a', { server: { ...pool.options.server, interceptors: [watch] } });
    for (const key of ['sk-secret-1', 'sk-secret-2']) assert.equal((await pool.chat({}, as(key))).status, 200);
    assert.deepEqual(
      seen.map(([tenant]) => tenant),
      ['key-1', 'Ada'],
    );
    const headers = server.requests.map((request) => request.headers);
    assert.doesNotMatch(JSON.stringify([seen, pool.log, headers]), /sk-secret/);
    assert.doesNotMatch(JSON.stringify(headers), /Ada/);
  });

  for (const [name, expected] of [
    ['sk-new', 'key-2'],
    ['Ada, replaces sk.old', 'Ada, replaces key-1'],
    ['Ada (sk-new)', 'Ada (key-2)'],
    ['sk-newton', 'sk-newton'],
  ])
    it(`shows no key for the name "${name}"`, () => {
      assert.equal(new ApiKeys(['sk.old', { key: 'sk-new', name }]).expect(as('sk-new').headers).name, expected);
    });

  it('gets 429 above its limits, while another key is served', async (t) => {
    const pool = new ModelPool(t, 'direct');
    const tenantLimits = (tenant) => (tenant === 'key-1' ? { maxRunningCalls: 1, maxWaitingCalls: 0 } : undefined);
    await pool.gateway({ apiKeys: ['ada', 'bob'], sharedCache: 'others', workers: { tenantLimits } });
    const server = await pool.server('a', {}, { override: () => undefined });
    const controller = new AbortController();
    const chat = (key) => pool.chat({ stream: true }, { ...as(key), signal: controller.signal });
    const chats = () => server.requests.filter(({ json }) => json?.messages).length;
    chat('ada').catch(() => undefined);
    await until(() => chats() === 1);
    assert.equal((await chat('ada')).status, 429);
    chat('bob').catch(() => undefined);
    await until(() => chats() === 2);
    controller.abort();
  });
});
