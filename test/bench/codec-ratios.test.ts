import assert from 'node:assert/strict';
import { test } from 'node:test';
import { formatCodecReport } from '../../bench/codec/codec-report.ts';
import { type CodecResult, compareMessage, type RoundRates } from '../../bench/codec/summary.ts';

test('the size is compared with that of the smallest peer', () => {
  const results = [result('RpcNet', 105, 300), result('large', 200, 100), result('small', 100, 100)];
  assert.match(
    formatCodecReport({ machine: {}, rounds: 2, contenders: [], results }),
    /1\.050 times the bytes of the smallest peer, small/,
  );
});

test('variants are held against nobody, and nobody against them', () => {
  const variant: CodecResult = { ...result('variant', 100, 1_000), role: 'variant' };
  assert.deepEqual(
    compareMessage([result('RpcNet', 100, 300), variant, result('fast', 100, 100)], 'objs').map(({ peer }) => peer),
    ['fast'],
  );
});

test('a ratio is the median of those within the rounds', () => {
  const subject: CodecResult = { ...result('RpcNet', 100, 1), rounds: [rates(100), rates(50), rates(300)] };
  const peer: CodecResult = { ...result('fast', 100, 1), rounds: [rates(50), rates(50), rates(50)] };
  const [ratio] = compareMessage([subject, peer], 'objs');
  assert.deepEqual([ratio?.both, ratio?.lowestBoth, ratio?.highestBoth], [2, 1, 6]);
});

/** A contender that encodes and decodes alike. */
function result(contender: string, bytes: number, perSecond: number): CodecResult {
  return {
    message: 'objs',
    contender,
    role: contender === 'RpcNet' ? 'subject' : 'peer',
    bytes,
    rounds: [rates(perSecond), rates(perSecond)],
  };
}

function rates(perSecond: number): RoundRates {
  return { encode: perSecond, decode: perSecond };
}
