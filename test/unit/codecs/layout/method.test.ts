import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { rawUnaryMethod } from '../../../../src/codecs/layout/method.ts';

describe('the descriptor of a raw method', () => {
  it('is kept for the latest 4,096 names only', () => {
    const first = rawUnaryMethod('Test.first');
    for (let i = 0; i < 4_095; i++) rawUnaryMethod(`Test.m${i}`);
    assert.equal(rawUnaryMethod('Test.first'), first);
    rawUnaryMethod('Test.last');
    assert.notEqual(rawUnaryMethod('Test.first'), first);
  });
});
