import type { EventQueue } from './event-queue.ts';
import type { SimulatedCall } from './simulated-calls.ts';
import type { SimulatedNetwork } from './simulated-network.ts';
import type { SimulatedNode } from './simulated-node.ts';

/**
 * Delivers datagrams and calls between simulated nodes, with the delays and losses that the
 * {@link SimulatedNetwork} decides.
 */
export class SimulatedTransport {
  readonly #network: SimulatedNetwork;
  readonly #eventQueue: EventQueue;
  readonly #nodesByAddress = new Map<string, SimulatedNode>();

  constructor(network: SimulatedNetwork, queue: EventQueue) {
    this.#network = network;
    this.#eventQueue = queue;
  }

  /** Makes a node reachable at its RPC and gossip addresses. */
  add(node: SimulatedNode): void {
    this.#nodesByAddress.set(node.address, node);
    this.#nodesByAddress.set(node.gossipAddress, node);
  }

  /** Makes a node's RPC and gossip addresses unreachable. */
  remove(node: SimulatedNode): void {
    this.#nodesByAddress.delete(node.address);
    this.#nodesByAddress.delete(node.gossipAddress);
  }

  /**
   * Sends a datagram, which is lost, delivered once or delivered twice, as the network decides. The
   * receiver is the node that has the address `to` at the time of arrival.
   */
  sendDatagram(from: SimulatedNode, to: string, bytes: Uint8Array): void {
    const target = this.#nodesByAddress.get(to);
    if (target === undefined) return;
    for (const delayMs of this.#network.carryDatagram(from.networkName, target.networkName)) {
      this.#eventQueue.after(delayMs, () => this.#nodesByAddress.get(to)?.receive(bytes, from.gossipAddress));
    }
  }

  /**
   * Delivers a call and its response. If the target node is down, the call fails quickly, like a
   * refused connection. If the link is cut, the call fails only when it times out.
   */
  call(from: SimulatedNode, call: SimulatedCall): void {
    const target = this.#nodesByAddress.get(call.address);
    const requestDelayMs =
      target === undefined ? CALL_REFUSED_MS : this.#network.carryCall(from.networkName, target.networkName);
    let isCallOver = false;
    const timeout = this.#eventQueue.after(call.timeoutMs, () => endCall(call.onFailure));
    let servingNode: SimulatedNode | undefined;
    const endCall = (action: () => void): void => {
      if (isCallOver) return;
      isCallOver = true;
      timeout.cancel();
      servingNode?.countCall(-1);
      if (from.isRunning) from.handle(action);
    };
    if (requestDelayMs === undefined) return;
    this.#eventQueue.after(requestDelayMs, () => {
      const server = this.#nodesByAddress.get(call.address);
      if (server === undefined || !server.isRunning) return endCall(call.onFailure);
      if (isCallOver) return;
      servingNode = server;
      server.countCall(1);
      server.handle(() =>
        call.handle(server, (bytes) =>
          this.#carryResponse({ server, from, bytes }, () => endCall(() => call.onResponse(bytes))),
        ),
      );
    });
  }

  #carryResponse(
    response: { readonly server: SimulatedNode; readonly from: SimulatedNode; readonly bytes: Uint8Array },
    deliver: () => void,
  ): void {
    const responseDelayMs = this.#network.carryCall(response.server.networkName, response.from.networkName);
    if (responseDelayMs !== undefined) this.#eventQueue.after(responseDelayMs, deliver);
  }
}

const CALL_REFUSED_MS = 2;
