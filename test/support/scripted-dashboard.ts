import type { CallReport, NodeStatus } from '../../src/cluster/admin/admin-protocol.ts';
import { headlineOf } from '../../src/observability/live-page/headline.js';
import { stateText } from '../../src/observability/live-page/states.js';
import { LiveOverview } from '../../src/observability/monitoring/live-overview.ts';
import type { Overview } from '../../src/observability/monitoring/overview.ts';
import { serviceOf } from '../../src/rpc/services/reflection.ts';
import { TestNetwork } from '../../src/testing.ts';

/**
 * An open dashboard on virtual time, for a gateway and workers that exist only as counters. That
 * makes 100,000 calls a second, and minutes of waiting, cheap.
 */
export class ScriptedDashboard {
  /** Changes, delays or refuses a node's report. */
  intercept = async (report: CallReport): Promise<CallReport> => report;
  readonly #network = new TestNetwork();
  readonly #nodes = new Map<string, ScriptedNode>();
  readonly #overviews: Overview[] = [];
  readonly #live: LiveOverview;
  #close = (): void => {};

  static async open(workerIds: readonly string[]): Promise<ScriptedDashboard> {
    const page = new ScriptedDashboard(['gateway', ...workerIds]);
    await page.reopenAfter(0);
    return page;
  }

  private constructor(nodeIds: readonly string[]) {
    const { clock } = this.#network;
    for (const nodeId of nodeIds) this.restart(nodeId);
    const status = async () => {
      const nodes = [...this.#nodes.values()].map((node) => node.status);
      return { seenBy: 'gateway', nodes, hasQuorum: true, timeMs: clock.now(), events: [] };
    };
    this.#live = new LiveOverview({ status, report: (nodeId) => this.intercept(this.#report(nodeId)) }, clock);
  }

  get latest(): Overview {
    return this.#overviews.at(-1) as Overview;
  }

  headline(): string {
    const { state, text } = headlineOf(this.latest);
    return `${state}: ${text.replaceAll('\u00a0', ' ')}`;
  }

  states(): string[] {
    return this.latest.nodes.map((node) => `${node.nodeId} ${stateText(node)}`);
  }

  /** Counts calls from the gateway to a node. */
  call(nodeId: string, method: string, { ok = 0, faults = 0 }: { ok?: number; faults?: number }): void {
    const add = (counters: Map<string, Counts>, key: string): void => {
      const before = counters.get(key) ?? { ended: 0, faults: 0 };
      counters.set(key, { ended: before.ended + ok + faults, faults: before.faults + faults });
    };
    add(this.#node(nodeId).served, method);
    if (nodeId === 'gateway') return;
    add(this.#node('gateway').made, `${nodeId} ${method}`);
    add(this.#node('gateway').outcomes, serviceOf(method));
  }

  change(nodeId: string, change: Partial<NodeStatus>): void {
    const node = this.#node(nodeId);
    node.status = { ...node.status, ...change };
  }

  /** Starts a node, or starts it again with its counters at 0. */
  restart(nodeId: string): void {
    this.#nodes.set(nodeId, {
      status: { nodeId, state: 'alive', address: nodeId, gossipAddress: nodeId, tags: {}, load: 0 },
      startedAtMs: this.#network.clock.now(),
      served: new Map(),
      made: new Map(),
      outcomes: new Map(),
    });
  }

  /** Calls `eachSecond` before each second, and returns the overviews of that time. */
  async wait(seconds: number, eachSecond?: (second: number) => unknown): Promise<readonly Overview[]> {
    const start = this.#overviews.length;
    for (let second = 0; second < seconds; second++) {
      eachSecond?.(second);
      await this.#network.advance(1_000);
    }
    return this.#overviews.slice(start);
  }

  async reopenAfter(seconds: number): Promise<void> {
    this.#close();
    await this.wait(seconds);
    this.#close = this.#live.watch((message) => 'problem' in message || this.#overviews.push(message));
    await this.wait(1);
  }

  #node(nodeId: string): ScriptedNode {
    return this.#nodes.get(nodeId) as ScriptedNode;
  }

  #report(nodeId: string): CallReport {
    const { startedAtMs, served, made, outcomes } = this.#node(nodeId);
    const atMs = this.#network.clock.now() - startedAtMs;
    const idle = { waitingCalls: 0, longestWaitMs: 0, items: 0, clientFirstItemsMs: [], serverFirstItemsMs: [] };
    return {
      nodeId,
      atMs,
      methods: [...served].map(([name, { ended, faults }]) => {
        return { name, active: 0, failed: faults, faults, durations: [{ upToMs: 1, count: ended }] };
      }),
      made: [...made].map(([key, { ended, faults }]) => {
        const [to = '', method = ''] = key.split(' ');
        return { to, method, active: 0, count: ended, failed: faults, faults };
      }),
      services: [
        ...[...new Set([...served.keys()].map(serviceOf))].map((name) => ({ ...idle, name, usedSlots: 0 })),
        ...[...outcomes].map(([name, counts]) => ({ ...idle, name, outcomes: counts })),
      ],
      process: { pid: 1, uptimeMs: atMs, busyMs: 0, memoryBytes: 0, connections: 0, nodeVersion: '' },
    };
  }
}

interface ScriptedNode {
  status: NodeStatus;
  readonly startedAtMs: number;
  readonly served: Map<string, Counts>;
  readonly made: Map<string, Counts>;
  readonly outcomes: Map<string, Counts>;
}

interface Counts {
  readonly ended: number;
  readonly faults: number;
}
