import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Client, createDevelopmentCertificates, type Interceptor, Server, threaded } from '../../../src/index.ts';
import { profiles } from '../../support/threaded/profiles.ts';

const MODULE = new URL('../../support/threaded/profiles.js', import.meta.url);
const { ca, node } = await createDevelopmentCertificates();

async function keysInThread(interceptors: Interceptor[]): Promise<string[]> {
  const server = new Server({ cert: node.cert, key: node.key, interceptors }).register(threaded(profiles, MODULE));
  const client = new Client(await server.listen('127.0.0.1:0'), { ca: ca.cert });
  const request = { name: 'Ada', isAdmin: true };
  try {
    return await profiles.client(client).keysOf(request);
  } finally {
    await client.close();
    await server.close();
  }
}

describe('an unnamed property of a request to a threaded service', () => {
  it('does not reach the handler', async () => assert.deepEqual(await keysInThread([]), ['name']));

  it('reaches neither an interceptor nor the handler', async () => {
    const requests: unknown[] = [];
    const record: Interceptor = (next) => (call) => {
      requests.push(call.request);
      return next(call);
    };
    assert.deepEqual(await keysInThread([record]), ['name']);
    assert.deepEqual(requests, [{ name: 'Ada' }]);
  });
});
