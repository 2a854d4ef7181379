// Runs the interceptors that docs/reference/async-context.md prints.
import assert from 'node:assert/strict';
import { mkdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { before, describe, it } from 'node:test';
import { z } from 'zod';
import { joinCluster } from '../../../src/cluster.ts';
import { Client, defineService, intercept, Server } from '../../../src/index.ts';
import { generatorProject } from '../../support/generator-project.ts';
import { codeBlocks, REPOSITORY, readDocument, sectionOf } from '../../unit/docs/markdown.ts';
import { identity } from './users.ts';

const accounts = defineService('Accounts', { me: { output: z.unknown() } });
const NOBODY = 'nobody';

describe("the manual's interceptors that pass a user to a handler", () => {
  let recipe = null;
  const service = accounts.implement({ me: () => recipe.currentUser.getStore() ?? NOBODY });
  const askWho = (channel, options = {}) => channel.unary(accounts.methods.me, undefined, options);
  const askAs = (id, channel, options = {}) => recipe.currentUser.run({ id }, askWho, channel, options);

  before(async () => {
    const section = sectionOf(readDocument('docs/reference/async-context.md'), 'Passing a user to a handler');
    const folder = generatorProject({
      'package.json': '{ "type": "module" }',
      'user.ts': codeBlocks(section, 'ts')[0],
    });
    mkdirSync(join(folder, 'node_modules'));
    symlinkSync(REPOSITORY, join(folder, 'node_modules/rpcnet'));
    recipe = await import(join(folder, 'user.ts'));
  });

  /** Connects to a server that also admits clients without a certificate. */
  async function connect(t, options) {
    const server = new Server({ ...identity, clientAuth: 'request', interceptors: [recipe.restoreUser] });
    t.after(() => server.close());
    const client = await Client.connect(await server.register(service).listen('127.0.0.1:0'), options);
    t.after(() => client.close());
    return client;
  }

  it('give each handler the user of its caller', async (t) => {
    const client = await connect(t, { ...identity, interceptors: [recipe.sendUser] });
    const seen = await Promise.all([askAs('ada', client), askWho(client), askAs('ben', client)]);
    assert.deepEqual(seen, [{ id: 'ada' }, NOBODY, { id: 'ben' }]);
  });

  it('pass the user through a pool', async (t) => {
    const server = { interceptors: [recipe.restoreUser] };
    const node = await joinCluster({
      identity,
      closeOnSignal: false,
      server,
      workers: { includeLocal: true },
      tags: { role: 'worker' },
      services: [service],
    });
    t.after(() => node.close({ graceMs: 0 }));
    const channel = intercept(node.workers.channel('role=worker'), [recipe.sendUser]);
    assert.deepEqual(await askAs('ada', channel), { id: 'ada' });
  });

  it("prefer the call's own option", async (t) => {
    const client = await connect(t, { ...identity, interceptors: [recipe.sendUser] });
    assert.deepEqual(await askAs('ada', client, { user: { id: 'ben' } }), { id: 'ben' });
  });

  it('believe no user that a client sends as metadata', async (t) => {
    const client = await connect(t, { ca: identity.ca });
    assert.equal(await askWho(client, { metadata: { user: 'ada' } }), NOBODY);
  });

  it('refuse the user of a client without a certificate', async (t) => {
    const client = await connect(t, { ca: identity.ca, interceptors: [recipe.sendUser] });
    await assert.rejects(askAs('ada', client), { code: 'UNAUTHENTICATED' });
  });
});
