/**
 * This folder keeps programs that were written for earlier releases working. It translates
 * deprecated names into the current ones, and adds no behaviour of its own. Only the entry points
 * import it. `members.d.ts` declares the members that it adds to classes and options.
 *
 * This file adapts `Client` and `Server`. It must not load the cluster's code.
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
    // Add the deprecated methods here too, because a program can enable a cluster without importing
    // `rpcnet/cluster`, which would otherwise add them.
    if (!('acceptSize' in cluster)) addMembers(Object.getPrototypeOf(cluster), MEMBERSHIP_METHODS);
    return cluster;
  },

  updateCertificate(update: ListenerIdentity & { readonly graceMs?: number }): Promise<void> {
    if (typeof update !== 'object' || update === null || !('graceMs' in update))
      return updateCertificate.call(this, update);
    // Drop the deprecated `graceMs`. Open connections stay open when the certificate changes, so
    // there is nothing to wait for.
    const { graceMs: _, ...identity } = update;
    return updateCertificate.call(this, identity);
  },
});

/** The deprecated methods that are added to `ClusterMembership`. @internal */
export const MEMBERSHIP_METHODS: object = {
  acceptSize(this: ClusterMembership): readonly string[] {
    return this.forgetMissingNodes();
  },
};
