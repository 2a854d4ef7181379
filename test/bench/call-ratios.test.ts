import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { PointResult } from '../../bench/calls/pair.ts';
import { type ContenderResult, compareAll, compareVariants, mediansOf } from '../../bench/calls/summary.ts';

test('a subject is compared with its own ceiling and not with that of another transport', () => {
  const ceiling = { ...contender('raw-frames-tls', 'ceiling', 500), ceilingOf: 'rpcnet-tls' };
  const contenders = [contender('rpcnet-quic', 'subject', 300), contender('rpcnet-tls', 'subject', 400), ceiling];
  assert.deepEqual(
    compareAll(contenders).map(({ subjectId, otherId }) => [subjectId, otherId]),
    [['rpcnet-tls', 'raw-frames-tls']],
  );
});

test('the cost of metrics and the distance to raw frames are reported as ratios within one run', () => {
  const contenders = [
    contender('rpcnet-tls', 'subject', 400),
    contender('rpcnet-quic', 'subject', 300),
    contender('rpcnet-tls-metrics', 'subject', 360),
    contender('raw-frames-tls', 'ceiling', 500),
  ];
  assert.deepEqual(
    compareVariants(contenders).map(({ subjectId, otherId, ratios }) => [subjectId, otherId, ratios[0]?.rate]),
    [
      ['rpcnet-tls-metrics', 'rpcnet-tls', 0.9],
      ['rpcnet-quic', 'raw-frames-tls', 0.6],
    ],
  );
});

function contender(id: string, role: ContenderResult['role'], perSecond: number): ContenderResult {
  const result: PointResult = { point: 'unary x 256', perSecond, p50Us: 1, p99Us: 1, clientCpuUs: 1, serverCpuUs: 1 };
  const rounds = [[result], [result]];
  return {
    id,
    name: id,
    role,
    ceilingOf: undefined,
    description: '',
    versions: {},
    rounds,
    medians: mediansOf(rounds),
    allocatedBytes: undefined,
  };
}
