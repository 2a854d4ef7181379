import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { contextNeeded } from '../../../src/models/gateway/prompt-length.ts';

const fits = (context, json, { refusal = '', target = '/v1/chat/completions' } = {}) =>
  contextNeeded({ target, body: Buffer.from(JSON.stringify(json)) }, [{ status: 400, headers: [], body: Buffer.from(refusal) }]) <= context;
const long = { prompt: 'word '.repeat(5_000) };

describe('the context that a refused request needs', () => {
  it('is the length that the refusal gives', () => {
    for (const refusal of [
      '{"n_prompt_tokens":731,"n_ctx":512}',
      "The input (731 tokens) is longer than the model's context length (512 tokens).",
      'maximum context length is 512 tokens. However, your request has 731 input tokens.',
      'maximum context length is 512 tokens. However, you requested 731 tokens',
    ])
      assert.deepEqual([fits(800, long, { refusal }), fits(730, {}, { refusal })], [true, false], refusal);
  });

  it('is estimated otherwise, and above any limit that the refusal names', () => {
    const refusal =
      'context length is 512 tokens. However, you requested 9 output tokens and your prompt contains at least 504 input tokens';
    assert.deepEqual([fits(512, {}, { refusal }), fits(4_096, long, { refusal }), fits(16_384, long, { refusal })], [false, false, true]);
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
