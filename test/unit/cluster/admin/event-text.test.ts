import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { eventText } from '../../../../src/cluster/admin/event-text.ts';

const NODE = { nodeId: 'a', address: 'a:1', tags: {} };

describe('an event', () => {
  for (const [event, text] of [
    [{ kind: 'nodeSuspect', node: NODE, phi: 9.14 }, 'a suspect (phi 9.1)'],
    [{ kind: 'nodeSuspect', node: NODE, phi: 0 }, 'a suspect'],
    [{ kind: 'nodeExpelled', node: NODE, reason: 'sold' }, 'a expelled: sold'],
    [{ kind: 'nodeTagsUpdated', node: { ...NODE, tags: { role: 'x' } } }, 'a tags: role=x'],
    [{ kind: 'nodeTagsUpdated', node: { ...NODE, services: ['A', 'B'] } }, 'a tags: none; services: A, B'],
    [{ kind: 'snapshot', nodes: [{ state: 'alive' }, { state: 'left' }], version: 3 }, '2 nodes, 1 of them alive'],
    [{ kind: 'localHealth', score: 1, max: 8, version: 3 }, 'localHealth score=1 max=8'],
    [{ kind: 'partitionDetected', reachable: 2, expected: 5, version: 3 }, 'partition: 2 of 5 nodes can be reached'],
  ] as const) {
    it(`reads ${text}`, () => assert.equal(eventText(event), text));
  }
});
