import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { UnreadableWatch } from '../../../../src/cluster/member/node-reactions.ts';
import type { NodeInfo } from '../../../../src/gossip/swim/node-info.ts';
import { FakeClock } from '../../../../src/testing/fake-clock.ts';

describe('datagrams that cannot be read', () => {
  it('cause one exchange a second, with the member at their address', () => {
    const { clock, watch, asked } = make();
    for (let i = 0; i < 100; i++) watch.record('a:2');
    assert.deepEqual(asked, ['a:1']);
    clock.advance(1_000);
    watch.record('b:2');
    watch.record('a:2');
    assert.deepEqual(asked, ['a:1', 'b:1']);
  });

  it('from this node, a departed one or an unknown address cause no exchange, and at most twenty searches a second', () => {
    const { clock, watch, asked, looks } = make();
    for (const from of ['me:2', 'gone:2', 'x:9']) for (let i = 0; i < 50; i++) watch.record(from);
    assert.deepEqual(asked, []);
    assert.equal(looks(), 20);
    clock.advance(1_000);
    watch.record('a:2');
    assert.deepEqual(asked, ['a:1']);
  });
});

function make(): { clock: FakeClock; watch: UnreadableWatch; asked: string[]; looks: () => number } {
  const clock = new FakeClock();
  const asked: string[] = [];
  let looks = 0;
  const states = [
    ['me', 'alive'],
    ['a', 'suspect'],
    ['b', 'failed'],
    ['gone', 'left'],
  ] as const;
  const nodes = states.map(
    ([nodeId, state]) =>
      ({ nodeId, state, isLocal: nodeId === 'me', address: `${nodeId}:1`, gossipAddress: `${nodeId}:2` }) as NodeInfo,
  );
  const watch = new UnreadableWatch({
    clock,
    nodes: () => {
      looks++;
      return nodes;
    },
    sync: ({ address }) => asked.push(address),
  });
  return { clock, watch, asked, looks: () => looks };
}
