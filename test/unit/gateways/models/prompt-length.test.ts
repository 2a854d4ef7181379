import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { contextNeeded } from '../../../../src/gateways/models/gateway/prompt-length.ts';

const fits = (context, json, { refusal = '', target = '/v1/chat/completions' } = {}) =>
  contextNeeded({ target, body: Buffer.from(JSON.stringify(json)) }, [
    { status: 400, headers: [], body: Buffer.from(refusal) },
  ]) <= context;
const long = { prompt: 'word '.repeat(5_000) };

describe('the context that a refused request needs', () => {
  it('is the length that the refusal gives', () => {
    for (const refusal of [
      '{"n_prompt_tokens":731,"n_ctx":512}',
      "The input (731 tokens) is longer than the model's context length (512 tokens).",
      'maximum context length is 512 tokens. However, your request has 731 input tokens.',
      'maximum context length is 512 tokens. However, you requested 731 tokens',
      'Input length (731 tokens) exceeds the maximum allowed length (506 tokens).',
      "Input length (731) exceeds model's maximum context length (512).",
      'The decoder prompt (length 731) is longer than the maximum model length of 512.',
      'context length is 512 tokens. However, you requested 9 output tokens and your prompt contains 731 input tokens',
    ])
      assert.deepEqual([fits(800, long, { refusal }), fits(730, {}, { refusal })], [true, false], refusal);
  });

  it('does not include the max_tokens that a server has added to the length', () => {
    for (const refusal of [
      'context length of 8192 tokens. You requested a total of 32731 tokens: 731 tokens from the input messages and 32000 tokens for',
      'context length is 8192 tokens. However, you requested 32731 tokens (731 in the messages, 32000 in the completion).',
      'is too large: 32000. The context length is 8192 tokens and your request has 731 input tokens (32000 > 8192 - 731).',
    ])
      assert.deepEqual([fits(800, long, { refusal }), fits(730, {}, { refusal })], [true, false], refusal);
  });

  it('is estimated if a server has refused max_tokens before it has counted the whole prompt', () => {
    for (const refusal of [
      'max_completion_tokens is too large: 64000.This model supports at most 32768 completion tokens.',
      'max_tokens=64000 cannot be greater than max_model_len=max_total_tokens=32768.',
      'is 32768 tokens. However, you requested 32000 output tokens and your prompt contains at least 769 input tokens, for a total of at least 32769 tokens.',
      'is 32768 tokens. However, you requested 32768 output tokens and your prompt contains 25000 characters (more than 0 characters, which is the upper bound for 0 input tokens).',
      "You passed 769 input tokens and requested 32000 output tokens. However, the model's context length is only 32768 tokens",
    ])
      assert.deepEqual([fits(16_384, long, { refusal }), fits(4_096, long, { refusal })], [true, false], refusal);
  });

  it('is at least the lower bound of a refusal, also if the estimate is lower', () => {
    const refusal = 'context length is 200 tokens. However, your prompt contains at least 201 input tokens';
    const digits = { prompt: '7'.repeat(509) };
    assert.deepEqual([fits(200, digits, { refusal }), fits(1_024, digits, { refusal })], [false, true]);
  });

  it('is above any limit that a refusal in unknown words names', () => {
    const refusal = 'The prompt must have less than 512 tokens.';
    assert.deepEqual([fits(512, {}, { refusal }), fits(1_024, {}, { refusal })], [false, true]);
  });

  it('is estimated otherwise, and above any limit that the refusal names', () => {
    const refusal =
      'context length is 512 tokens. However, you requested 9 output tokens and your prompt contains at least 504 input tokens';
    assert.deepEqual(
      [fits(512, {}, { refusal }), fits(4_096, long, { refusal }), fits(16_384, long, { refusal })],
      [false, false, true],
    );
  });

  it('counts neither the bytes of an image nor the whole of a batch', () => {
    const data = Buffer.alloc(300_000, 'image').toString('base64');
    assert.equal(fits(2_048, { messages: [{ url: `data:image/png;base64,${data}` }, { source: { data } }] }), true);
    assert.equal(fits(2_048, { data: long.prompt }), false);
    const embedding = { target: '/v1/embeddings', refusal: 'input (291 tokens) is too large to process' };
    assert.equal(fits(512, { input: Array(100).fill('word '.repeat(100)) }, embedding), true);
    assert.equal(fits(512, { input: ['word', long.prompt] }, embedding), false);
  });
});
