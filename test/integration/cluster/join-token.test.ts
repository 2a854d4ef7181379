import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { connectAsOperator, operatorOptions } from '../../../src/cli/operator/operator.ts';
import { viewMethod } from '../../../src/cluster/admin/admin-protocol.ts';
import { proofFor } from '../../../src/cluster/security/join-tokens.ts';
import { joinCluster } from '../../../src/node/join-cluster.ts';
import { Server } from '../../../src/node/server.ts';
import type { CallContext } from '../../../src/rpc/calls/call-context.ts';
import { Client } from '../../../src/rpc/client/client.ts';
import type { HandlerContext } from '../../../src/rpc/server/handler-context.ts';
import { createDevelopmentAuthority } from '../../../src/transports/certs/development-certificates.ts';
import { available } from '../../support/transport-by-name.ts';

const token = 'open sesame';
const { looking } = operatorOptions({}, {});

describe('a node with a join token whose server has no ca', () => {
  it('calls workers with the ca of its tls option', async () => {
    const authority = await createDevelopmentAuthority();
    const identity = await authority.issue();
    const options = {
      identity,
      tls: { ca: authority.cert },
      joinToken: token,
      server: { clientAuth: 'none' },
    } as const;
    await using worker = await joinCluster({ ...options, tags: { role: 'worker' } });
    worker.server.registerRaw('A.echo', (request) => request);
    await using caller = await joinCluster({ ...options, seeds: [worker.server.address ?? ''] });
    assert.equal(String(await caller.workers.callWorker('A.echo', Buffer.from('hello'))), 'hello');
  });
});

describe('a worker with a join token that has renewed its certificate', () => {
  it('is called again after its connection was lost', async () => {
    const authority = await createDevelopmentAuthority();
    const options = { identity: { ...(await authority.issue()), ca: authority.cert }, joinToken: token };
    await using worker = await joinCluster({ ...options, tags: { role: 'worker' } });
    let drop = (): void => assert.fail('no call has come');
    worker.server.registerRaw('A.echo', (request, context) => {
      drop = () => (context as HandlerContext).call.owner.connection.close(0, 'dropped');
      return request;
    });
    await using caller = await joinCluster({ ...options, seeds: [worker.server.address ?? ''] });
    const echo = () => caller.workers.callWorker('A.echo', Buffer.from('hello'), undefined, { idempotent: true });
    await echo();
    await worker.server.updateCertificate(await authority.issue());
    drop();
    assert.equal(String(await echo()), 'hello');
  });
});

describe('a proof of the join token', () => {
  for (const transport of available('tls', 'quic'))
    it(`for a replaced certificate is later accepted only on connections from before, over ${transport}`, async (t) => {
      const authority = await createDevelopmentAuthority();
      const identity = { ca: authority.cert };
      await using server = new Server({ ...(await authority.issue({ nodeId: 'a' })), transport });
      const address = await server.listen('127.0.0.1:0');
      await server.enableCluster({ nodeId: 'a', joinToken: token });
      await using before = await connectAsOperator(address, identity, { token });
      await using unused = await connectAsOperator(address, identity, { token });
      await before.unary(viewMethod, '', looking);
      const oldProof = proofFor(before.connection?.peer ?? assert.fail('no connection'), token);

      await server.updateCertificate(await authority.issue({ nodeId: 'a' }));
      // A minute passes for the certificates, but not for the connections.
      const { clock } = server.runtime;
      const now = clock.now.bind(clock);
      const later = t.mock.method(clock, 'now', () => now() + 61_000);
      const fingerprints = server.fingerprints;
      later.mock.restore();
      t.mock.getter(server, 'fingerprints', () => fingerprints);

      await before.unary(viewMethod, '', looking);
      await unused.unary(viewMethod, '', looking);
      await using after = await connectAsOperator(address, identity, { token });
      await after.unary(viewMethod, '', looking);
      await using thief = await Client.connect(address, { ...identity, transport });
      const metadata = { ...looking.metadata, ...oldProof };
      await assert.rejects(thief.unary(viewMethod, '', { metadata }), { code: 'PERMISSION_DENIED' });
    });

  it('is all that an operator sends, and never to the next server at that address', async () => {
    const authority = await createDevelopmentAuthority();
    const received: string[] = [];
    const start = async (nodeId: string, address: string): Promise<Server> => {
      const server = new Server({ ...(await authority.issue({ nodeId })), transport: 'tls' });
      server.registerRaw('A.b', (request, { metadata }: CallContext) => {
        received.push(JSON.stringify(metadata));
        return request;
      });
      await server.listen(address);
      return server;
    };
    await using first = await start('a', '127.0.0.1:0');
    await using client = await connectAsOperator(first.address ?? '', { ca: authority.cert }, { token });
    await client.callRaw('A.b', Buffer.alloc(0));
    await first.close();
    await using _thief = await start('thief', client.address);
    await assert.rejects(client.callRaw('A.b', Buffer.alloc(0)), /another certificate/);
    assert.match(received.join(), /^\{"rpcnet-join-proof":"[0-9a-f]{64}"\}$/);
  });
});
