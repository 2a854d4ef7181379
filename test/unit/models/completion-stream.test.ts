import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { CompletionStream } from '../../../src/models/completion-stream.ts';
import { type AnyJson, chatEvents, PROMPT_TOKENS, readEvents, TOKENS } from '../../support/mock-model-server.ts';

const CHAT = { messages: [{ role: 'user', content: 'Hi' }], stream: true, stream_options: { include_usage: true } };
const streamOf = (request: AnyJson, resumes = true) => new CompletionStream(request, { resumes, maxLength: 10_000 });
const event = (delta: object, reason: string | null = null) =>
  Buffer.from(`data: ${JSON.stringify({ id: 'a', choices: [{ delta, finish_reason: reason }] })}\n\n`);

describe('a streamed completion', () => {
  for (const maxTokens of [undefined, 5, 6, 9])
    it(`is the same wherever its first two servers die, with max_tokens ${maxTokens}`, () => {
      const request = { ...CHAT, max_tokens: maxTokens };
      const expected = TOKENS.slice(0, maxTokens);
      const first = chatEvents(request, 'a');
      const beforeFinish = Buffer.byteLength(first.slice(0, -2).join('')) - 1;
      for (let cut = 0; cut < beforeFinish; cut += 7) {
        const stream = streamOf(request);
        let body = stream.pass(Buffer.from(first.join('')).subarray(0, cut));
        assert.equal(stream.obstacle, undefined);
        body += stream.pass(
          Buffer.from(((rest) => chatEvents(rest, 'b').slice(0, -3).join(''))(stream.restart() ?? request)).subarray(0, cut % 300),
        );
        body += stream.pass(Buffer.from(chatEvents(stream.restart() ?? request, 'c').join('')));
        const { text, usage, isDone, chunks } = readEvents(body);
        const total = { prompt_tokens: PROMPT_TOKENS, completion_tokens: expected.length, total_tokens: PROMPT_TOKENS + expected.length };
        assert.deepEqual([text, usage, isDone], [expected.join(''), total, true], `cut at ${cut}`);
        assert.equal(new Set(chunks.map(({ id }) => id)).size, 1);
        assert.equal(chunks.filter(({ choices }) => choices[0]?.delta.role).length, 1);
      }
    });

  it('passes the bytes of one server unchanged, however they are cut', () => {
    const whole = `: ping\n\n${chatEvents(CHAT, 'a').join('')}`;
    const stream = streamOf(CHAT);
    assert.equal([...Buffer.from(whole)].map((byte) => stream.pass(Buffer.of(byte))).join(''), whole);
    assert.deepEqual([stream.tokens, stream.isEnded], [TOKENS.length, true]);
  });

  for (const [request, delta, obstacle] of [
    [{ n: 2 }, { content: 'a' }, /n is above 1/],
    [{ response_format: { type: 'json_object' } }, { content: '{' }, /constrained/],
    [{ guided_regex: 'a+' }, { content: 'a' }, /constrained/],
    [{ messages: [{ role: 'assistant', content: 'Sure' }] }, { content: ',' }, /message of the client/],
    [{}, { reasoning_content: 'Hm' }, /reasoning/],
    [{}, { reasoning: 'Hm' }, /reasoning/],
    [{}, { content: '<think>' }, /reasoning/],
  ] as const)
    it(`is repeated, but not continued, with ${JSON.stringify({ ...request, delta })}`, () => {
      const stream = streamOf({ ...CHAT, ...request });
      stream.pass(event({ role: 'assistant' }));
      assert.equal(stream.obstacle, undefined);
      stream.pass(event(delta));
      assert.match(stream.obstacle ?? '', obstacle);
    });

  it('holds a tool call back until it is complete, so that another server can begin it again', () => {
    const call = (text: string) => event({ tool_calls: [{ index: 0, function: { arguments: text } }] });
    const stream = streamOf(CHAT);
    let body = stream.pass(event({ content: 'Looking' })) + stream.pass(call('{"cit'));
    assert.deepEqual([readEvents(body).chunks.length, stream.obstacle], [1, undefined]);
    assert.equal((stream.restart() as AnyJson).messages.at(-1).content, 'Looking');
    body += [call('{"town"'), call(':1}'), event({}, 'tool_calls')].map((bytes) => stream.pass(bytes)).join('');
    const parts = readEvents(body).chunks.flatMap(({ choices }) => choices[0].delta.tool_calls?.[0].function.arguments ?? []);
    assert.equal(parts.join(''), '{"town":1}');
    assert.notEqual(streamOf(CHAT, false).pass(call('{')), '');
  });

  it('continues a plain completion behind its prompt', () => {
    const stream = streamOf({ prompt: 'One', max_tokens: 9 });
    stream.pass(Buffer.from('data: {"choices":[{"text":" two "}]}\r\n\r\n'));
    assert.deepEqual(stream.restart(), { prompt: 'One two', max_tokens: 8 });
    assert.equal(readEvents(stream.pass(Buffer.from('data: {"choices":[{"text":" three"}]}\n\n'))).text, 'three');
  });

  it('reports no more cached tokens than the prompt of the client has', () => {
    for (const [cached, expected] of [
      [4, 4],
      [11, 10],
    ]) {
      const stream = streamOf(CHAT);
      stream.pass(Buffer.concat([event({ content: 'One' }), event({ content: ' two' })]));
      stream.restart();
      const usage = { prompt_tokens: 12, completion_tokens: 1, prompt_tokens_details: { cached_tokens: cached } };
      const joined = readEvents(stream.pass(Buffer.from(`data: ${JSON.stringify({ choices: [], usage })}\n\n`))).usage;
      assert.deepEqual([joined.prompt_tokens, joined.prompt_tokens_details.cached_tokens], [10, expected]);
    }
  });

  it('takes the first error of an engine for the death of its server, and passes the second on', () => {
    const failure = Buffer.from('data: {"error":{"message":"EngineCore died","code":500}}\n\ndata: [DONE]\n\n');
    const stream = streamOf(CHAT);
    stream.pass(event({ content: 'The' }));
    assert.deepEqual([stream.pass(failure), stream.isEnded, stream.obstacle], ['', false, undefined]);
    stream.restart();
    assert.equal(readEvents(stream.pass(failure)).error.message, 'EngineCore died');
  });

  it('fails when the next server takes the text for reasoning', () => {
    const stream = streamOf(CHAT);
    stream.pass(event({ content: 'The' }));
    stream.restart();
    assert.deepEqual([stream.pass(event({ reasoning: ' end' })), /as reasoning/.test(`${stream.fault}`)], ['', true]);
  });
});
