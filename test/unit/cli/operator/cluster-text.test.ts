import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { clusterCommand } from '../../../../src/cli/commands/cluster.ts';
import { type CheckedNode, nodeRows, problemsIn, summaryText } from '../../../../src/cli/operator/cluster-text.ts';
import { tableLines } from '../../../../src/cli/terminal/screen.ts';
import type { ClusterStatus, NodeStatus } from '../../../../src/cluster/admin/admin-protocol.ts';
import type { SecurityStatus } from '../../../../src/cluster/security/cluster-security.ts';

const DAY_MS = 86_400_000;
const NOW = 1_000 * DAY_MS;

describe('the list of nodes', () => {
  const nodes = [
    node('gateway-1', 'alive', { load: 12 }),
    node('gpu-2', 'failed', { seenMsAgo: 8_800, tags: { role: 'worker', kind: 'gpu' } }),
  ];

  it('has aligned columns, and ends with a summary', () => {
    assert.deepEqual(tableLines(nodeRows(nodes, 'gateway-1')), [
      'NODE        STATE    ADDRESS       LOAD   SEEN        TAGS',
      'gateway-1   alive    gateway-1:1     12   here',
      'gpu-2       failed   gpu-2:1          0   8.8 s ago   role=worker kind=gpu',
    ]);
    assert.equal(
      summaryText(status('gateway-1', nodes)),
      '1 alive, 0 suspect, 1 failed, 0 left; quorum, as gateway-1 sees it',
    );
  });

  it('has a column for services if a node has one', () => {
    const serving = [
      node('a', 'alive', { services: ['Mail', 'Pay\n'] }),
      node('b', 'alive', { services: [] }),
      node('c', 'alive'),
    ];
    assert.deepEqual(tableLines(nodeRows(serving, 'a')), [
      'NODE   STATE   ADDRESS   LOAD   SEEN        SERVICES    TAGS',
      'a      alive   a:1          0   here        Mail,Pay\ufffd',
      'b      alive   b:1          0   0.0 s ago   -',
      'c      alive   c:1          0   0.0 s ago   -',
    ]);
  });

  it('shows the sign that the help describes for a node that announces no services', () => {
    let help = '';
    const command = clusterCommand().commands.find((each) => each.name() === 'nodes');
    command?.configureOutput({ writeOut: (text) => (help += text) }).outputHelp();
    const lines = tableLines(nodeRows([node('a', 'alive', { services: ['Mail'] }), node('b', 'alive')], 'a'));
    assert.equal(/SERVICES is (\S+) for/.exec(help)?.[1], lines[2]?.split(' ').at(-1) ?? 'no row');
  });

  it('has colors that do not move the columns', () => {
    const lines = tableLines(nodeRows(nodes, 'gateway-1'), (text, style) => `<${style}>${text}</>`);
    assert.equal(lines[2], 'gpu-2       <bad>failed</>   gpu-2:1          0   8.8 s ago   role=worker kind=gpu');
  });

  it('does not pad every line for one endless name', () => {
    const [, line] = tableLines(nodeRows([node('a', 'alive'), node('x'.repeat(10_000), 'alive')], 'a'));
    assert.ok((line?.length ?? 0) < 1_000);
  });

  it('lets no tag steer the terminal', () => {
    const [, line] = tableLines(nodeRows([node('a', 'alive', { tags: { x: '\u001b[2J\nb   alive' } })], 'a'));
    assert.match(line ?? '', /x=\ufffd\[2J\ufffdb {3}alive$/u);
  });
});

describe('a check of all nodes', () => {
  const all = [node('a', 'alive'), node('b', 'alive')];
  const checked = (
    nodeId: string,
    changes: Partial<CheckedNode> & { readonly seen?: Partial<ClusterStatus> } = {},
  ): CheckedNode => ({
    nodeId,
    status: status(nodeId, all, changes.seen),
    clockAheadMs: 0,
    ...changes,
  });

  it('finds nothing wrong when all agree, though some have forgotten a node that is gone', () => {
    const withGone = { nodes: [...all, node('old', 'failed')] };
    assert.deepEqual(problemsIn([checked('a'), checked('b', { seen: withGone })], NOW), []);
  });

  it('does not search a long view anew for each of its nodes', (t) => {
    const get = t.mock.fn(() => 'a');
    const counted = Object.defineProperty(node('a', 'alive'), 'nodeId', { get });
    const nodes = [counted, ...Array.from({ length: 100 }, (_, i) => node(`n${i}`, 'left'))];
    problemsIn([checked('a'), checked('b', { seen: { nodes } })], NOW);
    assert.ok(get.mock.callCount() < 10);
  });

  for (const [what, second, problem] of [
    [
      'a node that sees another one in another state',
      { seen: { nodes: [node('a', 'suspect'), node('b', 'alive')] } },
      'b sees a as suspect, a as alive',
    ],
    ['a node that does not answer', { status: undefined as never, error: 'no route' }, 'b did not answer: no route'],
    ['another gossip key', { seen: { security: security(4) } }, 'b has gossip key 4, a has 5'],
    ['a clock that is behind', { clockAheadMs: -9_000 }, 'the clock of b is 9.0 s behind that of a'],
    [
      'an authority that expires soon',
      { seen: { certificateExpiresMs: NOW + 3 * DAY_MS, expiringAuthority: 'CN=root' } },
      'the authority "CN=root" of the certificate of b expires in 3 days',
    ],
    [
      'a certificate that expires soon',
      { seen: { certificateExpiresMs: NOW + 3 * DAY_MS } },
      'the certificate of b expires in 3 days',
    ],
  ] as const) {
    it(`finds ${what}`, () => assert.deepEqual(problemsIn([checked('a'), checked('b', second)], NOW), [problem]));
  }

  it('reports a short-lived certificate only in the last quarter of its time', () => {
    const problems = (days: number): readonly string[] =>
      problemsIn(
        [checked('a', { seen: { certificateExpiresMs: NOW + days * DAY_MS, certificateLifeMs: 12 * DAY_MS } })],
        NOW,
      );
    assert.deepEqual([problems(4), problems(2)], [[], ['the certificate of a expires in 2 days']]);
  });
});

function node(nodeId: string, state: NodeStatus['state'], more: Partial<NodeStatus> = {}): NodeStatus {
  return {
    nodeId,
    state,
    address: `${nodeId}:1`,
    gossipAddress: `${nodeId}:2`,
    tags: {},
    load: 0,
    seenMsAgo: 0,
    ...more,
  };
}

function status(seenBy: string, nodes: readonly NodeStatus[], more: Partial<ClusterStatus> = {}): ClusterStatus {
  return { seenBy, nodes, hasQuorum: true, healthScore: 0, security: security(5), timeMs: NOW, events: [], ...more };
}

function security(generation: number): SecurityStatus {
  return {
    generation,
    phase: 'settled',
    keyIds: [1],
    keyAgeMs: 0,
    isConfigured: false,
    expelled: [],
    refusedDatagrams: {},
  };
}
