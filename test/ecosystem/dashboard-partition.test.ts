import { describe, it } from 'node:test';
import { NamespaceNetwork, whyNoNamespaces } from '../support/namespace-network.ts';
import { expectHeadline, openPage, startNode } from './dashboard-page.ts';
import { needs } from './shell.ts';

const HOSTS = [0, 1, 2];
const GREEN = /^alive: 3 nodes, all alive/;
/** A node that is alone doubts itself, and would need half a minute with the defaults. */
const tuning = {
  probeIntervalMs: 500,
  suspicionTimeoutMs: 3_000,
  suspicionMaxMult: 2,
  localHealthMax: 2,
  reconnectIntervalMs: 1_000,
  seedRejoinIntervalMs: 2_000,
  aloneRejoinMs: 1_000,
  partitionGraceMs: 3_000,
};
const skip = needs('chromium').skip || (process.env.CI === undefined && (whyNoNamespaces() ?? false));

describe('the dashboard in a network partition', { skip }, () => {
  it('tells each side what it has lost, and is green again after the partition', async (t) => {
    const network = new NamespaceNetwork(HOSTS.length);
    t.after(() => network.remove());
    const seeds = HOSTS.map((host) => `${network.ip(host)}:4001`);
    const nodes = await Promise.all(
      HOSTS.map((host) =>
        startNode(t, { nodeId: `node-${host}`, listen: seeds[host], seeds, tuning }, network.commandOn(host)),
      ),
    );
    const openAt = (host: number) => openPage(t, `http://${nodes[host].admin}/`, network.commandOn(host));
    const [majority, minority] = [await openAt(0), await openAt(2)];
    for (const page of [majority, minority]) await expectHeadline(page, GREEN);

    network.setSplit([0, 1], [2], true);
    await expectHeadline(majority, /^failed: node-2 failed$/);
    await expectHeadline(minority, /^failed: Most of the cluster cannot be reached/);

    network.setSplit([0, 1], [2], false);
    for (const page of [majority, minority]) await expectHeadline(page, GREEN);
  });
});
