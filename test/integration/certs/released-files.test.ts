import assert from 'node:assert/strict';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { joinCluster } from '../../../src/cluster.ts';
import { createDevelopmentAuthority } from '../../../src/index.ts';
import { SILENT } from './one-call.ts';

describe('the files of rpcnet certs of commit 4b71be8', () => {
  const node = { server: { logger: SILENT }, closeOnSignal: false } as const;

  it('form a cluster as they are', async () => {
    const identity = join(import.meta.dirname, '../../released/4b71be8/certs');
    await using seed = await joinCluster({ ...node, identity, nodeId: 'seed' });
    await using worker = await joinCluster({
      ...node,
      identity,
      nodeId: 'worker',
      seeds: [String(seed.server.address)],
    });
    assert.equal(worker.cluster.nodes().length, 2);
  });

  it('are the only ones from an authority that need not name a node', async () => {
    const authority = await createDevelopmentAuthority();
    const identity = { ...(await authority.issue()), ca: authority.cert };
    await assert.rejects(joinCluster({ ...node, identity, nodeId: 'seed' }), /does not belong to node "seed"/);
  });
});
