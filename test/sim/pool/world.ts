import { assertNever } from '../../../src/base/util/assert-never.ts';
import { waitFor } from '../../../src/base/util/wait.ts';
import { type ClusterNode, createPool, joinCluster, type WorkersOptions } from '../../../src/cluster.ts';
import { TestNetwork } from '../../../src/testing.ts';
import { followOwners, watchAttempts } from './address-rules.ts';
import { createInterceptors } from './contract.ts';
import { PlannedHandlers } from './handlers.ts';
import { type Fault, History, NEVER, Process } from './history.ts';
import { Machine } from './machine.ts';
import {
  AMPLE_MS,
  type HardKind,
  LIMITED_TENANT,
  type Plan,
  type PlannedFault,
  type PlannedNode,
  SERVICES,
  withoutUndefined,
} from './plan.ts';
import { followView } from './views.ts';

/** Starts, stops and breaks the processes of a plan, on a test network. */
export class World {
  readonly network: TestNetwork;
  readonly history: History;
  readonly #conditions: Plan['network'];
  readonly #seeds: readonly string[];
  readonly #cuts = new Set<Fault>();

  constructor(plan: Plan, log?: (line: string) => void) {
    const { laneDelayMs: _, ...conditions } = plan.network;
    this.network = new TestNetwork({ seed: plan.seed, ...withoutUndefined(conditions) });
    this.history = new History(this.network.clock, log);
    this.#conditions = plan.network;
    this.#seeds = ['seed', ...plan.nodes.filter(({ tier }) => tier === 'seed').map(({ name }) => name)];
  }

  /** The newest running process of a planned node, unless it is frozen. */
  find(name: string | undefined): Process | undefined {
    const process = this.history.running.findLast(({ plan }) => plan.name === name);
    return process?.isFrozen ? undefined : process;
  }

  async sleep(ms = 0): Promise<void> {
    await waitFor(undefined, { clock: this.network.clock, ms });
  }

  async start(plan: PlannedNode, name: string = plan.name, loadMs = 0): Promise<void> {
    const { history } = this;
    const host = this.network.host(name, { commonName: name, ...(plan.isOutside && { subjectNames: [] }) });
    const process = new Process(name, plan, new Machine(host, this.#conditions));
    process.beganWithoutService = plan.registersLate === true && loadMs > 0;
    history.processes.push(process);
    this.#applyCuts();
    try {
      if (!plan.isOutside) process.node = await this.#join(process, loadMs);
      process.pool =
        process.node ?? createPool({ ...this.#commonOptions(process), ...workersOptions(history, process) });
    } catch (error) {
      // A node that is cut off cannot reach its seed.
      if (!history.faults.some((fault) => fault.kind === 'cut' && fault.process.name === name))
        history.violate('joins', `${name}: ${error}`);
      process.diedAt = history.now;
      return;
    }
    history.trace(`${name} has started`);
    followView(history, process);
    followOwners(process);
    if (loadMs > 0) {
      if (!process.beganWithoutService) process.unreadyAt = history.now;
      await this.sleep(loadMs);
      if (process.beganWithoutService && process.isRunning) this.#register(process);
    }
    this.#setReady(process, true);
  }

  async close(process: Process, graceMs: number = AMPLE_MS): Promise<void> {
    process.closingAt = this.history.now;
    process.graceMs = graceMs;
    await process.pool!.close({ graceMs });
    process.closedAt = this.history.now;
    this.history.trace(`${process.name} has closed`);
  }

  /** Resolves when the fault is over, and its node has restarted. */
  async inject(fault: PlannedFault): Promise<void> {
    const process = this.find(fault.node);
    if (process === undefined) return;
    // A fault of the host would hit both processes of an overlap.
    if (
      this.history.processes.some(
        (old) => old.name === process.name && old.closingAt !== NEVER && old.closedAt === NEVER,
      )
    )
      return;
    this.history.trace(`FAULT ${fault.kind} ${process.name}`);
    await this.#apply(fault, process);
    if (fault.restartMs === undefined) return;
    await this.sleep(fault.restartMs);
    await this.start(process.plan, fault.hasNewName ? this.#newName(process) : process.name, fault.loadMs);
  }

  async #apply(fault: PlannedFault, process: Process): Promise<unknown> {
    const { kind, forMs = 0, newCapacity = 1 } = fault;
    switch (kind) {
      case 'close':
        return this.close(process, fault.graceMs);
      case 'replace':
        await this.start(process.plan, this.#newName(process));
        return process.isRunning && !process.isFrozen && this.close(process);
      case 'overlap':
        return Promise.all([this.close(process), this.sleep(500).then(() => this.start(process.plan, process.name))]);
      case 'unready':
        this.#setReady(process, false);
        await this.sleep(forMs);
        return this.#setReady(process, true);
      case 'retag':
        process.node!.cluster.setTag('role', 'spare');
        process.spareUntil = Math.max(process.spareUntil, this.history.now + forMs);
        await this.sleep(forMs);
        return process.isRunning && process.node!.cluster.setTag('role', 'worker');
      case 'readOnly':
        return this.#makeReadOnly(process, forMs);
      case 'resize':
        if (process.capacity === undefined) return;
        process.capacity = newCapacity;
        process.resizedAt = this.history.now;
        return process.node!.server.setCapacity('Work', newCapacity);
      default:
        return this.#break(process, { ...fault, kind });
    }
  }

  /** Does what `readOnlyWithoutQuorum` does in a minority, without the 30 s of partition before it. */
  async #makeReadOnly(process: Process, forMs: number): Promise<void> {
    const until = this.history.now + forMs;
    process.readOnlyUntil = Math.max(process.readOnlyUntil, until);
    process.node!.server.admission.setReadOnly('the plan says so');
    await this.sleep(forMs);
    if (process.readOnlyUntil === until) process.node!.server.admission.setReadOnly(undefined);
  }

  async #break(process: Process, { kind, forMs = 0, from }: PlannedFault & { kind: HardKind }): Promise<void> {
    const { network, history } = this;
    const until = history.now + (kind === 'vanish' ? 0 : forMs);
    const fault = { kind, process, from: this.find(from)?.name, at: history.now, until };
    history.faults.push(fault);
    switch (kind) {
      case 'sick':
      case 'stuck':
        process[`${kind}Until`] = until;
        return;
      case 'kill':
      case 'vanish':
        process.diedAt = history.now;
        return kind === 'kill' ? network.kill(process.name) : network.crash(process.name);
      case 'freeze':
        process.isFrozen = true;
        network.freeze(process.name);
        await this.sleep(forMs);
        process.isFrozen = false;
        return network.thaw(process.name);
      case 'cut':
        this.#cuts.add(fault);
        this.#applyCuts();
        await this.sleep(forMs);
        this.#cuts.delete(fault);
        return this.#applyCuts();
      default:
        return assertNever(kind, 'fault');
    }
  }

  async #join(process: Process, loadMs: number): Promise<ClusterNode> {
    const { name, plan, machine, beganWithoutService } = process;
    const { tier, capacity, maxServerCalls, maxCalls, includeLocal } = plan;
    const handlers = new PlannedHandlers(this.history, process);
    const node = await joinCluster({
      ...this.#commonOptions(process),
      nodeId: name,
      listen: `${name}:4001`,
      ...(SERVICES[tier] && {
        tags: { role: 'worker', tier: tier === 'mailer' ? 'worker' : tier, planned: plan.name },
        services: beganWithoutService ? [] : [{ ...handlers.service(), ...withoutUndefined({ capacity }) }],
      }),
      // A front needs its node before it can serve.
      initialHealth: (loadMs > 0 && !beganWithoutService) || tier === 'front' ? 'NOT_SERVING' : 'SERVING',
      server: withoutUndefined({
        metrics: true,
        maxServerCalls,
        maxCalls,
        tuning: tuningOf(plan),
        interceptors: createInterceptors(plan.serverInterceptor, machine),
      }),
      workers: { ...workersOptions(this.history, process), ...withoutUndefined({ includeLocal }) },
    });
    if (!beganWithoutService) node.server.registerRaw('Cache.clear', (_, context) => handlers.clearCache(context));
    return node;
  }

  #register(process: Process): void {
    const { server } = process.node!;
    const handlers = new PlannedHandlers(this.history, process);
    server.register({ ...handlers.service(), ...withoutUndefined({ capacity: process.capacity }) });
    server.registerRaw('Cache.clear', (_, context) => handlers.clearCache(context));
  }

  #commonOptions({ name, machine }: Process) {
    // Fields are left out, because they can hold stack traces and the ids of random keys.
    const log = (message: string): void => this.history.trace(`  ${name} logs: ${message}`);
    const debug = (message, { trace_id, reason, to } = {}) => {
      if (message !== 'a call gets a further attempt') return;
      this.history.trace(`  ${name} sends call ${trace_id - 1} to ${to}: ${reason}`);
      this.history.calls.get(trace_id - 1)?.furtherAttempts.push({ reason, to });
    };
    const logger = { level: 'info', debug, info: log, warn: log, error: log };
    const beginsCluster = this.history.processes.length === 1;
    const seeds = beginsCluster ? [] : this.#seeds.filter((seed) => seed !== name).map((seed) => `${seed}:4001`);
    return { runtime: { ...machine.runtime, logger }, seeds };
  }

  #setReady(process: Process, isReady: boolean): void {
    if (!process.isRunning) return;
    process.node?.server.health.set('', isReady ? 'SERVING' : 'NOT_SERVING');
    process.readyAt = isReady ? this.history.now : NEVER;
    process.unreadyAt = isReady ? NEVER : Math.min(process.unreadyAt, this.history.now);
  }

  #applyCuts(): void {
    const names = this.history.processes.map(({ name }) => name);
    this.network.heal();
    for (const { process, from } of this.#cuts)
      this.network.partition([process.name], from ? [from] : names.filter((name) => name !== process.name));
  }

  #newName({ plan }: Process): string {
    return `${plan.name}-${this.history.processes.length}`;
  }
}

function workersOptions(history: History, process: Process): WorkersOptions {
  const { plan, machine } = process;
  const { maxWaitingCalls, hedging, strategy, idleConnectionMs } = plan;
  const interceptors = createInterceptors(plan.attemptInterceptor, machine);
  // A caller without interceptors takes another path through the client, which the plans must reach too.
  if (interceptors.length > 0) interceptors.unshift(watchAttempts(history, process));
  const connection = { tuning: tuningOf(plan), interceptors };
  const prefer = plan.prefers && `planned=${plan.prefers}`;
  const tenantLimits = plan.tenantLimits && ((tenant) => (tenant === LIMITED_TENANT ? plan.tenantLimits : undefined));
  return withoutUndefined({ maxWaitingCalls, tenantLimits, hedging, strategy, idleConnectionMs, connection, prefer });
}

function tuningOf({ creditBytes }: PlannedNode) {
  return withoutUndefined({ callCreditBytes: creditBytes, connectionCreditBytes: creditBytes });
}
