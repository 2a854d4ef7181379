import type { Random } from '../../../src/index.ts';
import { seededRandom } from '../../../src/testing/fake-clock.ts';
import {
  KEYS,
  LIMITED_TENANT,
  type Plan,
  type PlannedCall,
  type PlannedFault,
  type PlannedNode,
  streamsRequests,
  streamsResponses,
  type Tier,
} from './plan.ts';

/** Returns the plan of a seed. Any change to this file changes what the seeds mean. */
export function randomPlan(seed: number): Plan {
  const dice = new Dice(seed);
  const latencyMs = dice.pick(1, 1, 5, 25);
  const network = {
    latencyMs,
    jitterMs: dice.maybe('jitter', 1, latencyMs),
    laneDelayMs: dice.maybe('lanes', 1, dice.pick(3, 30)),
  };
  const scene: Scene = {
    dice,
    latencyMs,
    spanMs: dice.pick(1_000, 3_000, 8_000),
    workers: drawNodes(dice, 'worker', dice.pick(1, 2, 2, 3, 3)),
    fronts: drawNodes(dice, 'front', dice.has('twoHops') ? dice.between(1, 2) : 0),
    callers: drawNodes(dice, 'caller', dice.has('callers') ? dice.between(2, 3) : 1),
  };
  const { nodes, faults, calls } = drawTenants({ ...scene, dice: new Dice(-seed) }, drawMesh(scene, drawStory(scene)));
  return { seed, network, nodes: [{ name: 'seed2', tier: 'seed' }, ...nodes], faults, calls };
}

type Story = Omit<Plan, 'seed' | 'network'>;

function drawStory(scene: Scene): Story {
  const percent = scene.dice.between(1, 100);
  if (percent <= 2) return drawCrowd(scene);
  if (percent <= 10) return drawLongQueue(scene);
  if (percent > 95) return drawRefusedRetry(scene);
  if (percent > 92) return drawTwoCrashes(scene);
  if (percent > 84) return drawShortCalls(scene);
  if (percent > 76) return drawDeathsUnderStreams(scene);
  const faults = percent <= 15 ? drawOutage(scene) : drawFaults(scene);
  return { nodes: nodesOf(scene), faults, calls: drawCalls(scene, faults) };
}

interface Scene {
  readonly dice: Dice;
  readonly latencyMs: number;
  /** Calls and faults begin within this time. */
  readonly spanMs: number;
  readonly workers: readonly PlannedNode[];
  readonly fronts: readonly PlannedNode[];
  readonly callers: readonly PlannedNode[];
}

function nodesOf({ workers, fronts, callers }: Scene): PlannedNode[] {
  return [...workers, ...fronts, ...callers];
}

/** Adds a second service, peers and preferences to a story, and gives some of its calls an address. */
function drawMesh(scene: Scene, story: Story): Story {
  const { dice } = scene;
  const mailers = drawNodes(dice, 'mailer', dice.has('mailers') ? dice.pick(1, 1, 2) : 0);
  const workers = story.nodes.filter(({ tier }) => tier === 'worker');
  const isMesh = ['mailers', 'owners', 'named'].some((feature) => dice.has(feature));
  const nodes = [...mailers, ...story.nodes].map((node) => ({
    ...node,
    registersLate: (node.tier === 'mailer' && dice.chance(0.7)) || undefined,
    includeLocal: node.tier === 'worker' ? dice.flag('peers', 0.3) : undefined,
    prefers: dice.maybe('prefer', 0.8, dice.pick(...workers).name),
    // Only a caller with an interceptor shows its attempts to the rules.
    attemptInterceptor: node.attemptInterceptor ?? (isMesh && dice.chance(0.6) ? ('pass' as const) : undefined),
  }));
  const faults = mailers.flatMap((mailer) => times(dice.pick(0, 1, 1, 2), () => drawMailerFault(scene, mailer)));
  // The scripts with hundreds of calls need most of them as they are.
  const share = story.calls.length > 100 ? 0.1 : 1;
  const calls = story.calls.map((call) =>
    call.kind !== 'all' && !call.viaFront && dice.chance(share) ? drawAddress(dice, call, { workers, mailers }) : call,
  );
  return { nodes, faults: [...story.faults, ...faults].sort((a, b) => a.at - b.at), calls };
}

/** Gives one tenant limits in some stories, and replaces the calls of others by two backlogs. The faults stay. */
function drawTenants(scene: Scene, story: Story): Story {
  const { dice } = scene;
  const percent = dice.between(1, 100);
  if (percent <= 12) return drawBacklogs(scene, story);
  if (percent > 37 || story.calls.length > 100) return story;
  const drawLimits = () => ({ maxRunningCalls: dice.pick(1, 2, 4), maxWaitingCalls: dice.pick(undefined, 0, 2, 5) });
  return {
    ...story,
    nodes: story.nodes.map((node) => (node.tier === 'caller' ? { ...node, tenantLimits: drawLimits() } : node)),
    calls: story.calls.map((call) =>
      call.kind !== 'all' && !call.broadcasts && dice.chance(0.5) ? { ...call, tenant: LIMITED_TENANT } : call,
    ),
  };
}

/** A tenant with long calls and a tenant with short ones wait at one caller, for one slot at each worker. */
function drawBacklogs({ dice }: Scene, { nodes, faults }: Story): Story {
  const slots = nodes.filter(({ tier }) => tier === 'worker').length;
  const common = { kind: dice.pick('unary', 'download'), by: 'c0', at: 0, items: 1, idempotent: true } as const;
  const calls = [
    ...times(4 * slots, () => ({ ...common, tenant: 'long', workMs: 3_000 })),
    ...times(20 * slots, () => ({ ...common, tenant: 'short', workMs: 300 })),
  ];
  return {
    nodes: nodes.map((node) => ({
      ...node,
      maxWaitingCalls: undefined,
      ...(node.tier === 'worker' && { capacity: 1 }),
    })),
    faults: faults.filter(({ kind }) => kind !== 'resize'),
    calls: calls.map((call, id) => ({ ...call, id })),
  };
}

function drawMailerFault({ dice, spanMs }: Scene, { name }: PlannedNode): PlannedFault {
  const fault = { at: dice.between(0, spanMs), node: name };
  const kind = dice.pick('close', 'kill', 'kill', 'vanish', 'freeze', 'cut', 'sick');
  if (kind === 'freeze' || kind === 'cut' || kind === 'sick') return { ...fault, kind, forMs: dice.pick(3_000, 9_000) };
  return {
    ...fault,
    kind,
    restartMs: dice.pick(undefined, 100, 100, 3_000),
    loadMs: dice.pick(undefined, 2_000, 2_000),
  };
}

function drawAddress(
  dice: Dice,
  planned: PlannedCall,
  { workers, mailers }: Record<'workers' | 'mailers', PlannedNode[]>,
): PlannedCall {
  const toMailer = dice.flag('mailers', 0.15);
  const call = { ...planned, toMailer, by: dice.maybe('peers', 0.25, dice.pick(...workers).name) ?? planned.by };
  if (dice.flag('broadcasts', 0.12))
    return {
      ...call,
      broadcasts: true,
      affinity: undefined,
      resume: undefined,
      // A worker whose stream is empty has no outcome.
      items: streamsResponses(call) ? Math.max(call.items, 1) : call.items,
      source: call.source && 'function',
    };
  if (dice.flag('owners', 0.3)) return { ...call, affinity: undefined, ownerOf: dice.pick(...KEYS) };
  if (!dice.flag('named', 0.2)) return call;
  // A few calls name a node that lacks their service.
  const named = dice.chance(0.05) ? [...workers, ...mailers] : toMailer ? mailers : workers;
  return { ...call, affinity: undefined, nodeId: dice.pick(...named).name };
}

function drawNodes(dice: Dice, tier: Tier, count: number): PlannedNode[] {
  const interceptor = () => dice.maybe('interceptors', 0.5, dice.pick('pass', 'slow', 'wrap'));
  return times(count, (index) => ({
    name: `${tier[0]}${index}`,
    tier,
    isOutside: tier === 'caller' ? dice.flag('createPool', 0.8) : undefined,
    capacity: dice.maybe('auto', 0.5, 'auto') ?? dice.maybe('capacity', 0.95, dice.pick(1, 1, 2, 4)),
    maxServerCalls: dice.maybe('serverLimit', 0.7, dice.between(1, 4)),
    maxCalls: dice.maybe('maxCalls', 0.4, dice.pick(2, 5)),
    creditBytes: dice.maybe('littleCredit', 0.7, 65_536),
    maxWaitingCalls: dice.maybe('shedding', 0.4, dice.pick(0, 3, 10)),
    returnsNodeStream: dice.flag('nodeStream', 0.5),
    hedging: dice.flag('hedging', 1),
    strategy: dice.maybe('strategy', 1, dice.pick('roundRobin', 'random', 'powerOfTwoChoices')),
    idleConnectionMs: dice.maybe('shortIdle', 1, dice.pick(1_000, 3_000)),
    serverInterceptor: interceptor(),
    attemptInterceptor: interceptor(),
    callInterceptor: interceptor(),
  }));
}

/** One worker ends with more calls than the retry budget has. */
function drawCrowd({ dice, callers }: Scene): Story {
  return {
    nodes: [
      { name: 'w0', tier: 'worker' },
      { name: 'w1', tier: 'worker' },
      { ...callers[0]!, maxWaitingCalls: undefined },
    ],
    faults: [
      { at: dice.between(0, 1_000), kind: dice.pick('kill', 'kill', 'vanish', 'close'), node: 'w0', graceMs: 0 },
    ],
    calls: times(450, (id) => ({ id, kind: 'unary', by: 'c0', at: 0, items: 1, workMs: 1_000, idempotent: true })),
  };
}

/** A worker falls silent with the first calls, and the queue of the others lasts until well after it is declared failed. */
function drawLongQueue(scene: Scene): Story {
  const { dice, callers } = scene;
  const workers = drawNodes(dice, 'worker', 2).map((node, index) => ({
    ...node,
    capacity: index === 0 ? 7 : 1,
    maxServerCalls: undefined,
    maxCalls: undefined,
  }));
  const common = { by: 'c0', items: 1, workMs: 1_000 };
  const first = times(8, (id) => ({
    ...drawCall(scene, { id, kind: dice.pick(...KINDS), at: 0 }),
    ...common,
    idempotent: true,
  }));
  const later = times(
    dice.pick(0, 20, 20),
    (index): PlannedCall => ({ id: 8 + index, kind: 'unary', at: 600 + index, ...common }),
  );
  return {
    nodes: [...workers, { ...callers[0]!, maxWaitingCalls: undefined }],
    faults: [{ at: 800, kind: dice.pick('freeze', 'freeze', 'vanish', 'cut'), node: 'w0', forMs: 25_000 }],
    calls: [...first.map((call) => ({ ...call, viaFront: undefined })), ...later],
  };
}

/** Both workers are killed under a single call. The caller had no connection to the second one, so it tries that one and is refused. */
function drawRefusedRetry(scene: Scene): Story {
  const { dice, callers } = scene;
  const workers = drawNodes(dice, 'worker', 2);
  const call = drawCall(scene, { id: 0, kind: dice.pick('unary', 'download', 'upload', 'duplex'), at: 0 });
  return {
    nodes: [...workers, ...callers],
    faults: workers.map(({ name }) => ({ at: 800, kind: 'kill', node: name })),
    calls: [{ ...call, items: 1, workMs: 1_000, idempotent: true, viaFront: undefined }],
  };
}

/** Two of three workers are killed one after the other, so that some calls move from the first to the second and lose both. */
function drawTwoCrashes(scene: Scene): Story {
  const { dice, callers } = scene;
  const workers = times(3, (index): PlannedNode => ({ name: `w${index}`, tier: 'worker' }));
  const calls = times(12, (id) =>
    drawCall(scene, { id, kind: dice.pick('unary', 'download', 'upload', 'duplex'), at: 0 }),
  );
  return {
    nodes: [...workers, ...callers],
    faults: times(2, (index) => ({ at: 800 + index * 1_700, kind: 'kill', node: `w${index}` })),
    calls: calls.map((call) => ({ ...call, items: 1, workMs: 2_500, idempotent: true, viaFront: undefined })),
  };
}

/** One or two of four workers die at once under resumable streams. A death is reported by the network, or by nothing. */
function drawDeathsUnderStreams({ dice, callers, latencyMs }: Scene): Story {
  const kinds = dice.pick(['vanish'], ['kill', 'kill'], ['kill', 'kill'], ['kill', 'vanish'], ['vanish', 'vanish']);
  const at = dice.between(800, 2_500);
  return {
    nodes: [...times(4, (index): PlannedNode => ({ name: `w${index}`, tier: 'worker' })), ...callers],
    faults: kinds.map((kind, index) => ({ at: at + index * dice.between(0, latencyMs), kind, node: `w${index}` })),
    calls: times(24, (id) => ({
      id,
      kind: dice.pick('download', 'download', 'duplex', 'bareDuplex'),
      by: dice.pick(...callers).name,
      at: 0,
      items: 6,
      workMs: dice.pick(500, 1_000),
      idempotent: true,
      resume: dice.pick('resume', 'resumeFrom'),
    })),
  };
}

/** So many short calls that the caller knows their usual time when one worker gets into trouble, finds calls overdue, and ejects it. */
function drawShortCalls({ dice, callers }: Scene): Story {
  const kind = dice.pick('unary', 'unary', 'download');
  const gapMs = dice.pick(15, 30);
  const timeoutMs = dice.maybe('deadlines', 1, 3_000);
  const trouble = dice.pick('sick', 'sick', 'sick', 'stuck', 'stuck', 'freeze', 'unready', 'readOnly');
  return {
    nodes: [...drawNodes(dice, 'worker', dice.between(2, 3)), callers[0]!],
    faults: [{ at: 40 * gapMs, kind: trouble, node: 'w0', forMs: dice.pick(3_000, 9_000) }],
    calls: times(250, (id) => ({
      id,
      kind,
      by: 'c0',
      at: id * gapMs,
      items: 1,
      timeoutMs,
      idempotent: dice.chance(0.6),
      workMs: dice.maybe('longWork', 0.02, 1_000) ?? dice.between(5, 20),
      priority: dice.maybe('priority', 0.3, 1),
      handler: dice.maybe('throws', 0.05, 'unavailableOnce'),
    })),
  };
}

/** All workers end in the middle of their calls, so that a call that has run finds no worker for its retry. */
function drawOutage({ dice, workers, spanMs }: Scene): PlannedFault[] {
  const at = dice.between(500, spanMs);
  return workers.map(({ name }) => ({
    at,
    kind: dice.pick('kill', 'close'),
    node: name,
    graceMs: 0,
    restartMs: dice.pick(undefined, 12_000),
  }));
}

function drawFaults(scene: Scene): PlannedFault[] {
  const graceful = times(scene.dice.pick(0, 1, 3, 5), () => drawGracefulFaults(scene));
  const hard = times(scene.dice.pick(0, 0, 0, 1, 1, 1, 3), () => drawHardFault(scene));
  const atSeed = scene.dice.chance(0.15) ? [drawSeedFault(scene)] : [];
  return [...graceful.flat(), ...hard, ...atSeed].sort((a, b) => a.at - b.at);
}

/** The other seed stays, so that nodes can still join. A seed restarts under its name, because that is its address. */
function drawSeedFault({ dice, spanMs }: Scene): PlannedFault {
  const fault = { at: dice.between(0, spanMs), node: dice.pick('seed', 'seed', 'seed2') };
  const kind = dice.pick('close', 'kill', 'kill', 'vanish', 'freeze', 'cut');
  if (kind === 'freeze' || kind === 'cut') return { ...fault, kind, forMs: dice.pick(3_000, 9_000, 25_000) };
  return { ...fault, kind, restartMs: dice.pick(undefined, 100, 3_000) };
}

function drawGracefulFaults(scene: Scene): PlannedFault[] {
  const { dice, workers } = scene;
  const at = dice.between(0, scene.spanMs);
  const node = dice.pick(...nodesOf(scene), ...workers).name;
  const worker = dice.pick(...workers).name;
  const restart = () => ({
    restartMs: dice.pick(0, 300, 3_000),
    hasNewName: dice.chance(0.5),
    loadMs: dice.maybe('readiness', 0.7, 2_000),
  });
  if (dice.has('readiness') && dice.chance(0.4))
    return [{ at, kind: 'unready', node: worker, forMs: dice.pick(10, 500, 4_000, 9_000) }];
  if (dice.has('readOnly') && dice.chance(0.3))
    return [{ at, kind: 'readOnly', node: worker, forMs: dice.pick(500, 4_000, 15_000) }];
  if (dice.has('resize') && dice.chance(0.5))
    return [{ at, kind: 'resize', node: worker, newCapacity: dice.between(1, 4) }];
  if (dice.has('overlap') && dice.chance(0.5)) return [{ at, kind: 'overlap', node }];
  if (dice.has('retag') && dice.chance(0.3)) return [{ at, kind: 'retag', node: worker, forMs: dice.pick(300, 3_000) }];
  const scalesToZero = dice.chance(0.15);
  if (scalesToZero) return workers.map(({ name }) => ({ at, kind: 'close', node: name, ...restart() }));
  const isRollingUpdate = dice.chance(0.3);
  if (isRollingUpdate)
    return workers.map(({ name }, index) => ({ at: at + index * 1_500, kind: 'replace', node: name }));
  return [{ at, kind: 'close', node, ...restart(), graceMs: dice.chance(0.25) ? dice.pick(0, 200, 2_000) : undefined }];
}

function drawHardFault(scene: Scene): PlannedFault {
  const { dice, workers, callers } = scene;
  const at = dice.between(0, scene.spanMs);
  if (dice.chance(0.25))
    return {
      at,
      kind: dice.pick('sick', 'sick', 'stuck'),
      node: dice.pick(...workers).name,
      forMs: dice.pick(3_000, 25_000),
    };
  const node = dice.pick(...nodesOf(scene), ...workers).name;
  const kind = dice.pick('kill', 'kill', 'vanish', 'freeze', 'cut', 'cut');
  if (kind === 'kill' || kind === 'vanish')
    return { at, kind, node, restartMs: dice.pick(undefined, 100, 3_000), hasNewName: dice.chance(0.5) };
  const from = kind === 'cut' && dice.chance(0.5) ? dice.pick(...callers).name : undefined;
  return { at, kind, node, from, forMs: dice.pick(500, 3_000, 9_000, 25_000, 40_000) };
}

function drawCalls(scene: Scene, faults: readonly PlannedFault[]): PlannedCall[] {
  const { dice, spanMs, latencyMs } = scene;
  const kinds = [dice.pick(...KINDS), ...KINDS.filter(() => dice.chance(0.3))];
  const bursts = times(3, () => dice.between(0, spanMs));
  const usualMs = dice.pick(0, 20, 300, 600);
  function drawStart(): number {
    // These calls wake a pool that has become idle.
    if (dice.has('shortIdle') && dice.chance(0.1)) return spanMs + dice.between(1_000, 6_000);
    if (faults.length === 0 || dice.chance(0.4))
      return dice.maybe('bursts', 0.8, dice.pick(...bursts)) ?? dice.between(0, spanMs);
    // Most calls begin within a few round trips of a fault, or are in their middle then.
    return Math.max(
      0,
      dice.pick(...faults).at + dice.between(-8, 8) * latencyMs - dice.pick(0, dice.between(0, 4 * usualMs)),
    );
  }
  return times(dice.pick(8, 25, 40, 60), (id) => ({
    ...drawCall(scene, { id, kind: dice.pick(...kinds), at: drawStart() }),
    workMs: dice.maybe('longWork', 0.1, dice.between(1_000, 4_000)) ?? dice.between(usualMs / 2, usualMs),
  }));
}

function drawCall(scene: Scene, start: Pick<PlannedCall, 'id' | 'kind' | 'at'>): PlannedCall {
  const { dice } = scene;
  const call = {
    ...start,
    by: dice.pick(...scene.callers).name,
    items: streamsRequests(start) || streamsResponses(start) ? dice.pick(0, 1, 4, 4, 6) : 1,
    timeoutMs: dice.maybe('deadlines', 0.4, dice.pick(2, 30, 400, 3_000, 15_000)),
    cancelMs: dice.maybe('cancel', 0.3, drawPatienceMs(scene)),
  };
  if (call.kind === 'all') return call;
  return {
    ...call,
    idempotent: dice.chance(0.6),
    viaFront: dice.flag('twoHops', 0.6),
    hasNoFilter: dice.flag('filters', 0.5),
    requestBytes: dice.maybe('large', 0.25, dice.pick(17_000, 70_000, 300_000)),
    responseBytes: dice.maybe('large', 0.25, dice.pick(17_000, 70_000, 300_000)),
    priority: dice.maybe('priority', 0.5, dice.between(-1, 2)),
    tenant: dice.maybe('priority', 0.5, dice.pick('a', 'b')),
    affinity: dice.maybe('affinity', 0.7, dice.pick('a', 'b', { prefixOf: 'a turn '.repeat(dice.between(20, 90)) })),
    hasMetadata: dice.flag('metadata', 0.5),
    cleanUpMs: dice.maybe('cleanUp', 0.7, 150),
    ignoresSignal: dice.flag('ignoresSignal', 0.3),
    handler:
      dice.maybe('throws', 0.15, dice.pick('throws', 'unavailable', 'unavailableOnce')) ??
      dice.maybe('hangs', 0.08, 'hangs'),
    badItem: dice.maybe('badItem', 0.1, dice.pick('request', 'response')),
    ...(streamsRequests(call) && {
      source: dice.pick(undefined, 'function', 'generator', 'node', 'web'),
      sourceMs: dice.maybe('slowSource', 0.6, dice.pick(5, 400)),
      sourceFailsAfter: dice.maybe('brokenSource', 0.2, dice.between(0, 3)),
      respondsAfter: dice.maybe('earlyResponse', 0.3, dice.between(1, 2)),
    }),
    ...(streamsResponses(call) && {
      resume: dice.maybe('resume', 0.8, dice.pick('resume', 'resume', 'resumeFrom', 'fromStart')),
      movesAtClose: dice.flag('movesAtClose', 0.8),
      itemTimeoutMs: dice.maybe('itemTimeout', 0.6, 6_000),
      leaveMs: dice.maybe('leave', 0.3, drawPatienceMs(scene)),
      breaksAfter: dice.maybe('earlyBreak', 0.4, dice.between(1, 3)),
      readMs: dice.maybe('slowReader', 0.4, dice.pick(20, 1_000)),
    }),
  };
}

function drawPatienceMs({ dice, latencyMs }: Scene): number {
  return dice.pick(dice.between(0, 8) * latencyMs, dice.between(0, 2_000));
}

/** Random choices. As in swarm testing, a seed switches most features off, so that the others meet often. */
class Dice {
  readonly #random: Random;
  /** For each feature that was asked for: 0 if it is off, 1 if it is on, and 3 if it is frequent. */
  readonly #weights = new Map<string, number>();

  constructor(seed: number) {
    this.#random = seededRandom(Math.imul(seed, 2_654_435_761));
  }

  chance(share: number): boolean {
    return this.#random.next() < share;
  }

  between(low: number, high: number): number {
    return low + Math.floor(this.#random.next() * (high - low + 1));
  }

  pick<const T extends readonly unknown[]>(...choices: T): T[number] {
    return choices[this.between(0, choices.length - 1)];
  }

  has(feature: string): boolean {
    return this.#weightOf(feature) > 0;
  }

  /** Returns `value` in a share of the cases, if the feature is on. */
  maybe<const T>(feature: string, share: number, value: T): T | undefined {
    return this.chance(share * this.#weightOf(feature)) ? value : undefined;
  }

  flag(feature: string, share: number): true | undefined {
    return this.maybe(feature, share, true);
  }

  #weightOf(feature: string): number {
    const share = feature === 'capacity' || feature === 'resume' ? 0.65 : 0.33;
    const weight = this.#weights.get(feature) ?? (this.chance(share) ? this.pick(1, 1, 3) : 0);
    this.#weights.set(feature, weight);
    return weight;
  }
}

function times<T>(count: number, create: (index: number) => T): T[] {
  return Array.from({ length: count }, (_, index) => create(index));
}

const KINDS = [
  'unary',
  'batch',
  'download',
  'download',
  'upload',
  'bareUpload',
  'duplex',
  'bareDuplex',
  'all',
] as const;
