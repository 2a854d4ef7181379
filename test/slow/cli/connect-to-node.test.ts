import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { FailoverSource } from '../../../src/cli/commands/ui.ts';
import { connectAsOperator, connectToNode } from '../../../src/cli/operator/operator.ts';
import { Server } from '../../../src/node/server.ts';
import type { Client } from '../../../src/rpc/client/client.ts';
import { createDevelopmentAuthority } from '../../../src/transports/certs/development-certificates.ts';

describe('the address of a node that another node tells', () => {
  it('is used only if the certificate there names the node', async () => {
    const authority = await createDevelopmentAuthority();
    const identity = { ...(await authority.issue({ nodeId: 'thief' })), ca: authority.cert };
    await using server = new Server({ ...identity, transport: 'tls' });
    const address = await server.listen('127.0.0.1:0');
    await server.enableCluster({ nodeId: 'thief' });
    const node = { nodeId: 'worker', state: 'alive', address, gossipAddress: address, tags: {}, load: 0 } as const;
    const operator = { ...(await authority.issue({ nodeId: '*' })), ca: authority.cert };
    await assert.rejects(connectAsOperator(node, operator, {}), {
      code: 'UNAUTHENTICATED',
      message: /is not that of node "worker"/,
    });
    const client = await connectAsOperator({ ...node, nodeId: 'thief' }, operator, {});
    await client.close();
  });

  it('is refused by another node that has the same certificate', async () => {
    const authority = await createDevelopmentAuthority();
    const identity = { ...(await authority.issue({ nodeId: '*' })), ca: authority.cert };
    await using server = new Server({ ...identity, transport: 'tls' });
    const address = await server.listen('127.0.0.1:0');
    await server.enableCluster({ nodeId: 'successor' });
    const node = { nodeId: 'worker', state: 'alive', address, gossipAddress: address, tags: {}, load: 0 } as const;
    const refusal = { code: 'UNAVAILABLE', message: /leads to node "successor"/ };
    await assert.rejects(connectToNode(node, identity), refusal);
    await assert.rejects(connectAsOperator(node, identity, {}), refusal);
    await assert.rejects(connectAsOperator(node, identity, { token: 'a token of the cluster' }), refusal);
    const client = await connectToNode({ ...node, nodeId: 'successor' }, identity);
    await client.close();
  });

  it('is checked too when rpcnet ui turns to another node', async (t) => {
    const authority = await createDevelopmentAuthority();
    await using thief = new Server({ ...(await authority.issue({ nodeId: 'thief' })), transport: 'tls' });
    const nodes = [{ nodeId: 'worker', state: 'alive', address: await thief.listen('127.0.0.1:0') }];
    const views = [{ seenBy: 'first', nodes }];
    const close = t.mock.fn();
    const client = { unary: async () => views.pop() ?? assert.fail('gone'), close } as unknown as Client;
    const source = new FailoverSource({
      client,
      identity: { ca: authority.cert },
      options: {},
      changing: {},
      flags: {},
      args: [],
    });
    await source.status();
    await assert.rejects(source.status(), /gone/);
    assert.equal(close.mock.callCount(), 0, 'it has not changed to the thief');
  });
});
