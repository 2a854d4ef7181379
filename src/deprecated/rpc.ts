/**
 * This folder keeps programs for earlier releases working: it translates their names into the
 * current ones, and has no behaviour of its own. Only the entry points import it. `members.d.ts`
 * declares what is added to classes and options.
 *
 * This file adapts clients and servers. It must not load the cluster.
 */

import type { ListenerIdentity } from '../base/interfaces/transport.ts';
import { ADAPTERS } from '../base/util/adapters.ts';
import type { ClusterMembership } from '../cluster/cluster-membership.ts';
import { Server } from '../node/server.ts';
import { Client } from '../rpc/client/client.ts';
import { addMembers } from './add-members.ts';
import { CALLER_METHODS, toChannel } from './caller.ts';
import { withSharedCertificate } from './node-certificate.ts';
import { toClientOptions, toClusterOptions, toServerOptions } from './options.ts';

ADAPTERS.clientOptions = toClientOptions;
ADAPTERS.serverOptions = toServerOptions;
ADAPTERS.channel = toChannel;

addMembers(Client.prototype, CALLER_METHODS);

const { enableCluster, updateCertificate } = Server.prototype;

addMembers(Server.prototype, {
  async enableCluster(options = {}): Promise<ClusterMembership> {
    const cluster = await enableCluster.call(
      this,
      withSharedCertificate(toClusterOptions(options), (this as Server).settings.cert),
    );
    // A program can have a cluster without importing `rpcnet/cluster`.
    if (!('acceptSize' in cluster)) addMembers(Object.getPrototypeOf(cluster), MEMBERSHIP_METHODS);
    return cluster;
  },

  updateCertificate(update: ListenerIdentity & { readonly graceMs?: number }): Promise<void> {
    if (typeof update !== 'object' || update === null || !('graceMs' in update))
      return updateCertificate.call(this, update);
    // Open connections outlive a change of the certificate, so there is nothing to wait for.
    const { graceMs: _, ...identity } = update;
    return updateCertificate.call(this, identity);
  },
});

/** What a `ClusterMembership` gets. @internal */
export const MEMBERSHIP_METHODS: object = {
  acceptSize(this: ClusterMembership): readonly string[] {
    return this.forgetMissingNodes();
  },
};
