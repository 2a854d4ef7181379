import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Clock } from '../../base/interfaces/environment.ts';
import { Deferred, waitFor } from '../../base/util/wait.ts';
import type { CallReport } from '../../cluster/admin/admin-protocol.ts';
import { isActive } from '../../cluster/swim/node-info.ts';
import { activityBetween, type NodeActivity, type Overview, overviewOf, type SeenNodes } from './overview.ts';

/** What the page gets once a second: an overview, or why there is none. */
export type OverviewMessage = Overview | { readonly problem: string };

/** Where an overview comes from: a node of a cluster, a client that asks one, or a server alone. */
export interface OverviewSource {
  status(): Promise<SeenNodes>;
  report(nodeId: string): Promise<CallReport>;
}

/**
 * Asks the nodes of a cluster once a second while the page is open somewhere, and not at all
 * otherwise.
 */
export class LiveOverview {
  readonly #source: OverviewSource;
  readonly #clock: Clock;
  readonly #listeners = new Set<(message: OverviewMessage) => void>();
  /** The last few of each node, the oldest first. */
  readonly #reports = new Map<string, readonly KeptReport[]>();
  /** What each node did between them. */
  readonly #activities = new Map<string, NodeActivity>();
  /** Nodes that have not answered the last question yet. */
  readonly #asked = new Set<string>();
  /** Nodes that could not be asked. */
  readonly #silent = new Set<string>();
  /** Where to go on in a list that is too long or too slow for one round. */
  #next = 0;
  #latest: OverviewMessage | undefined;
  #isLooking = false;

  constructor(source: OverviewSource, clock: Clock) {
    this.#source = source;
    this.#clock = clock;
  }

  /** Calls `listener` once a second, until the returned function is called. */
  watch(listener: (message: OverviewMessage) => void): () => void {
    this.#listeners.add(listener);
    if (this.#latest !== undefined) listener(this.#latest);
    if (!this.#isLooking) void this.#look();
    return () => void this.#listeners.delete(listener);
  }

  async #look(): Promise<void> {
    this.#isLooking = true;
    // A rate needs two reports of a node, so the first overview comes a little later.
    await this.#lookOnce();
    for (let pauseMs = FIRST_PAUSE_MS; this.#listeners.size > 0; ) {
      const pause = new Deferred<void>();
      this.#clock.schedule(Math.max(0, pauseMs), pause.resolve, { unref: true });
      await pause.promise;
      const startedAt = this.#clock.now();
      this.#latest = await this.#lookOnce();
      for (const listener of this.#listeners) listener(this.#latest);
      pauseMs = EVERY_MS - (this.#clock.now() - startedAt);
    }
    this.#reports.clear();
    this.#activities.clear();
    this.#latest = undefined;
    this.#isLooking = false;
  }

  async #lookOnce(): Promise<OverviewMessage> {
    try {
      const status = await this.#source.status();
      const active = status.nodes.flatMap(({ nodeId, state }) => (isActive(state) ? [nodeId] : []));
      await this.#askNodes(active);
      // Not even the one that knows the others.
      if (active.every((nodeId) => this.#silent.has(nodeId)))
        throw new RpcError('UNAVAILABLE', `${status.seenBy} does not answer.`);
      return overviewOf(status, this.#activities, this.#silent);
    } catch (error) {
      return { problem: RpcError.from(error).message };
    }
  }

  /** Asks a few nodes at a time. One that takes long may answer later. */
  async #askNodes(nodeIds: readonly string[]): Promise<void> {
    const active = new Set(nodeIds);
    for (const known of [this.#reports, this.#activities, this.#silent])
      for (const nodeId of known.keys()) if (!active.has(nodeId)) known.delete(nodeId);
    const queue = [...nodeIds.slice(this.#next), ...nodeIds.slice(0, this.#next)].slice(0, MAX_ASKED);
    const planned = queue.length;
    const askNext = async (): Promise<void> => {
      for (let next = queue.shift(); next !== undefined; next = queue.shift())
        if (!this.#asked.has(next)) await this.#ask(next);
    };
    const all = Promise.all(Array.from({ length: ASKED_AT_ONCE - this.#asked.size }, askNext));
    await waitFor(all, { clock: this.#clock, ms: PATIENCE_MS });
    this.#next = (this.#next + planned - queue.length) % Math.max(1, nodeIds.length);
    queue.length = 0;
  }

  async #ask(nodeId: string): Promise<void> {
    this.#asked.add(nodeId);
    try {
      const answer = await this.#source.report(nodeId);
      const before = this.#reports.get(nodeId) ?? [];
      const hasRestarted = (before.at(-1)?.process.uptimeMs ?? 0) > answer.process.uptimeMs;
      // A node must not speak for another one.
      const report = cutToFit({ ...answer, nodeId }, this.#roomFor(nodeId));
      // Otherwise the next rate would count all calls since the start.
      const hasMore = report.cuts < (before.at(-1)?.cuts ?? 0);
      const reports = [...(hasRestarted || hasMore ? [] : before.slice(1 - MAX_REPORTS)), report];
      this.#reports.set(nodeId, reports);
      this.#activities.set(nodeId, activityBetween(reports[0] ?? report, report));
      this.#silent.delete(nodeId);
    } catch (error) {
      // The membership finds out why; the page only shows that there are no figures. A node that is
      // asked too much is not silent.
      if (RpcError.from(error).code !== 'RESOURCE_EXHAUSTED') this.#silent.add(nodeId);
    } finally {
      this.#asked.delete(nodeId);
    }
  }

  /** The node that is asked can make up thousands of others, and answer for each. */
  #roomFor(nodeId: string): number {
    let room = MAX_SIZE;
    for (const [other, reports] of this.#reports)
      if (other !== nodeId) room -= reports.reduce((most, { size }) => Math.max(most, size), 0);
    return Math.min(room, MAX_SIZE / 4);
  }
}

interface KeptReport extends CallReport {
  readonly size: number;
  /**
   * 1: without the calls that its node made. 2: also without those that it served, and its
   * services.
   */
  readonly cuts: number;
}

function cutToFit(report: CallReport, room: number, cuts = 0): KeptReport {
  const cut = { ...report, made: cuts < 1 ? report.made : [], ...(cuts < 2 ? {} : { methods: [], services: [] }) };
  const size = sizeOf(cut);
  return size <= room || cuts === 2 ? { ...cut, size, cuts } : cutToFit(report, room, cuts + 1);
}

/** What it costs to show a report, in characters of JSON or their equivalent in work. */
function sizeOf({ methods, made, services = [] }: CallReport): number {
  const served = methods.reduce(
    (sum, { name, durations, longDurations = [] }) =>
      sum + 500 + JSON.stringify(name).length + 10 * (durations.length + longDurations.length),
    0,
  );
  const rows = services.reduce(
    (sum, { name, clientFirstItemsMs, serverFirstItemsMs, avoided = [] }) =>
      sum +
      200 +
      JSON.stringify(name + avoided.join()).length +
      50 * avoided.length +
      10 * (clientFirstItemsMs.length + serverFirstItemsMs.length),
    0,
  );
  return made.reduce((sum, { to, method }) => sum + 50 + JSON.stringify(to + method).length, served + rows);
}

/** Room for about 40,000 methods, or 300,000 pairs of a method and a node that is called. */
const MAX_SIZE = 30_000_000;
const EVERY_MS = 1_000;
const FIRST_PAUSE_MS = 300;
/** Rates are those of the last three seconds: steady enough to read. */
const MAX_REPORTS = 4;
/** In a larger cluster, the nodes take turns. */
const MAX_ASKED = 100;
/** Fewer than a node answers. */
const ASKED_AT_ONCE = 4;
/** How long an overview waits for nodes that do not answer. */
const PATIENCE_MS = 700;
