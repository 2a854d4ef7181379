// Races between gossip and the workers' own messages. The tests drive the state machines directly,
// because these races need an exact order of events.
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { hashText } from '../../../../src/base/util/hash-text.ts';
import { Handoff } from '../../../../src/cluster/handoff/handoff.ts';

const KEY_HASHES = Array.from({ length: 60 }, (_, index) => hashText(`room-${index}`));

describe('workers whose gossip is late', () => {
  it('share no key if two of them start together, and gossip has not introduced them', () => {
    const workers = Workers.serving('a');
    for (const nodeId of 'bc') {
      workers.start(nodeId, 'a');
      workers.gossip('a', nodeId, 'ready');
    }
    workers.run(1_000);
    assert.deepEqual([workers.ownerCounts(), workers.keyCount('b') > 0, workers.keyCount('c') > 0], [[1], true, true]);
  });

  it('share no key if one is declared failed just after it has woken up and asked for its keys', () => {
    const workers = Workers.serving('ab');
    workers.run(6_000);
    workers.engine('a').handleAbsence(5_000);
    workers.run(100);
    workers.gossip('b', 'a', 'failed');
    workers.run(100);
    assert.deepEqual(workers.ownerCounts(), [1]);
  });

  it('drop their state if each has served keys before it learned of the other', () => {
    const workers = new Workers();
    for (const nodeId of 'ab') workers.start(nodeId, '');
    workers.run(1_000);
    for (const nodeId of 'ab') workers.serveAll(nodeId);
    workers.gossip('a', 'b', 'ready');
    workers.gossip('b', 'a', 'ready');
    workers.run(2_000);
    assert.deepEqual([workers.toldStale.toSorted(), workers.ownerCounts()], [['a', 'b'], [1]]);
  });
});

describe('a worker whose keys were taken over', () => {
  it('keeps the state that it has loaded since, when a delayed status repeats the report', () => {
    const workers = Workers.serving('ab');
    workers.run(6_000);
    workers.gossip('b', 'a', 'failed');
    workers.run(100);
    workers.serveAll('b');
    workers.gossip('b', 'a', 'ready');
    workers.run(1_000);
    assert.deepEqual([workers.toldStale, workers.keyCount('a') > 0], [['a'], true]);
    const delayedStatus = workers.engine('b').respondTo(instanceOf('a'), workers.now);
    workers.run(5_000);
    workers.engine('a').handleRequest(delayedStatus, workers.now);
    workers.run(100);
    assert.deepEqual(workers.toldStale, ['a']);
  });
});

/** Workers whose messages arrive at once, and who know of each other only what the test tells them. */
class Workers {
  now = 0;
  toldStale = [];
  #engines = new Map();
  #knownNodes = new Map();

  static serving(nodeIds) {
    const workers = new Workers();
    for (const nodeId of nodeIds) workers.start(nodeId, nodeIds.replace(nodeId, ''));
    workers.run(1_000);
    return workers;
  }

  engine(nodeId) {
    return this.#engines.get(nodeId);
  }

  start(nodeId, knownIds) {
    this.#knownNodes.set(nodeId, new Map([...knownIds].map((id) => [id, { ...instanceOf(id), gossipState: 'ready' }])));
    this.#engines.set(nodeId, new Handoff(this.#viewOf(nodeId), { gossipMs: 600, running: () => [] }));
    this.engine(nodeId).handleView(this.#viewOf(nodeId), this.now);
  }

  gossip(observer, subject, gossipState) {
    this.#knownNodes.get(observer).set(subject, { ...instanceOf(subject), gossipState });
    this.engine(observer).handleView(this.#viewOf(observer), this.now);
  }

  serveAll(nodeId) {
    for (const hash of KEY_HASHES) this.engine(nodeId).recordServed(hash, false, this.now);
  }

  run(ms) {
    for (const end = this.now + ms; this.now < end; this.now += 10)
      for (const [nodeId, engine] of this.#engines)
        for (const effect of engine.poll(this.now)) this.#carryOut(nodeId, effect);
  }

  keyCount(nodeId) {
    return KEY_HASHES.filter((hash) => this.engine(nodeId).check(hash) === 'run').length;
  }

  /** The distinct numbers of workers that would run a call for one key. */
  ownerCounts() {
    const engines = [...this.#engines.values()];
    return [...new Set(KEY_HASHES.map((hash) => engines.filter((engine) => engine.check(hash) === 'run').length))];
  }

  #carryOut(nodeId, effect) {
    if (effect.kind === 'release') {
      if (effect.isStale) this.toldStale.push(nodeId);
      this.engine(nodeId).handleReleased();
    } else if (effect.kind === 'sendStatus') {
      const peer = this.engine(effect.to.nodeId);
      peer.handleRequest(effect.status, this.now);
      this.engine(nodeId).handleResponse(effect.to, peer.respondTo(effect.status, this.now), this.now);
    }
  }

  #viewOf(nodeId) {
    const nodes = new Map(this.#knownNodes.get(nodeId));
    const self = { ...instanceOf(nodeId), idHash: hashText(nodeId) };
    const connectivity = { seedSearchEndsAt: 0, quorum: 'majority', lostCount: 0, respondingCount: nodes.size + 1 };
    return { self, isReady: true, nodes, ...connectivity, matches: () => true };
  }
}

function instanceOf(nodeId) {
  return { nodeId, epoch: 1, address: `${nodeId}:1`, tags: {} };
}
