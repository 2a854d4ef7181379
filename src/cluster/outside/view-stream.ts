import { RpcError } from '../../base/errors/rpc-error.ts';
import { Deferred } from '../../base/util/wait.ts';
import type { Client } from '../../rpc/client/client.ts';
import type { Demand } from '../../rpc/meters/outside-demand.ts';
import { poolViewMethod, type ViewedNode, type ViewPart, type ViewStatus } from './view-protocol.ts';

/**
 * A node's member list after a complete update. The maps are valid only until the next update is
 * read.
 */
export interface ReceivedView {
  readonly status: ViewStatus;
  readonly nodes: ReadonlyMap<string, ViewedNode>;
  readonly hasChanged: boolean;
  /** The loads that came with the update. */
  readonly loads: ReadonlyMap<string, ViewPart['loads'][number]>;
}

/**
 * One call of `rpcnet.pool.view`, which streams a node's member list, on a connection of its own.
 * Reassembles the messages of each update, and detects a node that has stopped responding.
 */
export class ViewStream {
  readonly #client: Client;
  readonly #nodes = new Map<string, ViewedNode>();
  readonly #loads = new Map<string, ViewPart['loads'][number]>();
  #nextReport = new Deferred<readonly Demand[] | undefined>();
  #silentSeconds = 0;
  #isClosed = false;

  constructor(client: Client) {
    this.#client = client;
  }

  get address(): string {
    return this.#client.address;
  }

  /**
   * Yields the member list after each update, until the node or {@link close} ends the stream.
   * @throws RpcError
   */
  async *views(): AsyncGenerator<ReceivedView, void> {
    let status: ViewStatus | undefined;
    let hasChanged = true;
    for await (const part of this.#client.stream(poolViewMethod, this.#demandReports())) {
      if (this.#isClosed) return;
      this.#silentSeconds = 0;
      this.#mergeViewPart(part);
      status = part.status ?? status;
      hasChanged ||= part.nodes.length + part.forgotten.length > 0;
      if (part.hasMore) continue;
      if (status === undefined) throw new RpcError('INTERNAL', 'its view has no status');
      yield { status, nodes: this.#nodes, hasChanged, loads: this.#loads };
      this.#loads.clear();
      hasChanged = false;
    }
  }

  /** Sends the caller's counts of waiting and running calls. The node responds with an update. */
  report(demand: readonly Demand[]): void {
    this.#nextReport.resolve(demand);
  }

  /**
   * Fails the stream after `limit` seconds without a message. Call this once a second. It counts
   * calls instead of reading the clock, so a long stall of this process counts as only one second.
   */
  expectMessage(limit: number): void {
    if (this.#silentSeconds++ >= limit)
      this.#client.abort(new RpcError('UNAVAILABLE', `it has not responded for ${limit} s`));
  }

  /** Ends the stream and closes its connection. Idempotent. */
  close(): void {
    this.#isClosed = true;
    this.#nextReport.resolve(undefined);
    void this.#client.close();
  }

  #mergeViewPart({ nodes, forgotten, loads }: ViewPart): void {
    for (const node of nodes) this.#nodes.set(node.nodeId, node);
    for (const nodeId of forgotten) this.#nodes.delete(nodeId);
    for (const load of loads) this.#loads.set(load.nodeId, load);
    if (Math.max(this.#nodes.size, this.#loads.size) > MAX_VIEW_NODES)
      throw new RpcError('INTERNAL', `its view has more than ${MAX_VIEW_NODES} nodes`);
  }

  async *#demandReports(): AsyncGenerator<readonly Demand[], void> {
    // Send an empty report at once, because an interceptor on the node may wait for the first
    // message before it lets the call through.
    yield [];
    while (!this.#isClosed) {
      const demand = await this.#nextReport.promise;
      this.#nextReport = new Deferred();
      if (demand) yield demand;
    }
  }
}

/**
 * Twice the largest allowed `maxMembers`, because the list also contains failed and departed nodes.
 */
const MAX_VIEW_NODES = 200_000;
