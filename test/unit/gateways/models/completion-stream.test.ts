import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import fc from 'fast-check';
import { CompletionRequest } from '../../../../src/gateways/models/dialects/completion-request.ts';
import { CompletionStream } from '../../../../src/gateways/models/dialects/completion-stream.ts';
import { JsonBody } from '../../../../src/gateways/models/dialects/json-body.ts';
import { type AnyJson, chatEvents, PROMPT_TOKENS, readEvents, TOKENS } from '../../../support/mock-model-server.ts';

const CHAT = { messages: [{ role: 'user', content: 'Hi' }], stream: true, stream_options: { include_usage: true } };
function streamOf(request: AnyJson, resumes = true, previous?: CompletionStream) {
  const body = new JsonBody(Buffer.from(JSON.stringify(request)));
  return new CompletionStream(
    new CompletionRequest(body, body.parseShortened(1e6) as AnyJson),
    { resumes, continuesText: true, maxLength: 10_000 },
    previous,
  );
}
const restOf = (stream: CompletionStream): AnyJson => JSON.parse(String(stream.resumeBody()));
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
        assert.equal(stream.whyNotResumable, undefined);
        const second = streamOf(request, true, stream);
        body += second.pass(Buffer.from(chatEvents(restOf(stream), 'b').slice(0, -3).join('')).subarray(0, cut % 300));
        body += streamOf(request, true, second).pass(Buffer.from(chatEvents(restOf(second), 'c').join('')));
        const { text, usage, isDone, chunks } = readEvents(body);
        const total = {
          prompt_tokens: PROMPT_TOKENS,
          completion_tokens: expected.length,
          total_tokens: PROMPT_TOKENS + expected.length,
        };
        assert.deepEqual([text, usage, isDone], [expected.join(''), total, true], `cut at ${cut}`);
        assert.equal(new Set(chunks.map(({ id }) => id)).size, 1);
        assert.equal(chunks.filter(({ choices }) => choices[0]?.delta.role).length, 1);
      }
    });

  it('knows the text of a long stream, whichever events it parses', () => {
    const texts = Array.from(
      { length: 60 },
      (_, i) => ['a', ' b', 'content', '"', '\n', 'é😀', '\\', 'id', ' ', 'z'][(i * 7) % 10],
    );
    const stream = streamOf(CHAT);
    for (const content of texts) assert.equal(stream.pass(event({ content })), String(event({ content })));
    assert.deepEqual([restOf(stream).messages.at(-1).content, stream.chunks], [texts.join('').trimEnd(), 60]);
  });

  it('does not take another field with the same value for the text', () => {
    const stream = streamOf(CHAT);
    for (const other of ['x', 'x', 'y']) stream.pass(event({ content: 'x', other }));
    assert.equal(restOf(stream).messages.at(-1).content, 'xxx');
  });

  it('notices a further field in an event that begins and ends like those before', () => {
    const stream = streamOf(CHAT);
    for (const delta of [{ content: 'x' }, { content: 'y' }, { content: 'z', reasoning: 'Hm' }])
      stream.pass(event(delta));
    assert.match(stream.whyNotResumable ?? '', /reasoning/);
  });

  it('passes the bytes of one server unchanged, however they are cut', () => {
    const whole = `: ping\n\n${chatEvents(CHAT, 'a').join('')}`;
    const stream = streamOf(CHAT);
    assert.equal([...Buffer.from(whole)].map((byte) => stream.pass(Buffer.of(byte))).join(''), whole);
    assert.deepEqual([stream.tokens, stream.isComplete], [{ input: PROMPT_TOKENS, output: TOKENS.length }, true]);
  });

  for (const [request, delta, whyNotResumable] of [
    [{ n: 2 }, { content: 'a' }, /n is above 1/],
    [{ response_format: { type: 'json_object' } }, { content: '{' }, /constrained/],
    [{ guided_regex: 'a+' }, { content: 'a' }, /constrained/],
    [{ messages: [{ role: 'assistant', content: 'Sure' }] }, { content: ',' }, /message of the client/],
    [{ n: 2 }, { reasoning: 'Hm' }, /n is above 1/],
    [{}, { content: '<think>' }, /reasoning/],
  ] as const)
    it(`is repeated, but not continued, with ${JSON.stringify({ ...request, delta })}`, () => {
      const stream = streamOf({ ...CHAT, ...request });
      stream.pass(event({ role: 'assistant' }));
      assert.equal(stream.whyNotResumable, undefined);
      stream.pass(event(delta));
      assert.match(stream.whyNotResumable ?? '', whyNotResumable);
    });

  it('holds a tool call back until it is complete, so that another server can begin it again', () => {
    const call = (text: string) => event({ tool_calls: [{ index: 0, function: { arguments: text } }] });
    const stream = streamOf(CHAT);
    let body = stream.pass(event({ content: 'Looking' })) + stream.pass(call('{"cit'));
    assert.deepEqual([readEvents(body).chunks.length, stream.whyNotResumable], [1, undefined]);
    assert.equal(restOf(stream).messages.at(-1).content, 'Looking');
    const next = streamOf(CHAT, true, stream);
    body += [call('{"town"'), call(':1}'), event({}, 'tool_calls')].map((bytes) => next.pass(bytes)).join('');
    const parts = readEvents(body).chunks.flatMap(
      ({ choices }) => choices[0].delta.tool_calls?.[0].function.arguments ?? [],
    );
    assert.equal(parts.join(''), '{"town":1}');
  });

  for (const [why, request, resumes, before] of [
    ['without --resume', {}, false, {}],
    ['after text that cannot be continued', { n: 2 }, true, { content: 'a' }],
  ] as const)
    it(`does not hold a tool call back ${why}`, () => {
      const stream = streamOf({ ...CHAT, ...request }, resumes);
      stream.pass(event(before));
      assert.match(stream.pass(event({ tool_calls: [{ index: 0 }] })), /tool_calls/);
    });

  it('continues a plain completion after its prompt', () => {
    const stream = streamOf({ prompt: 'One', max_tokens: 9, min_tokens: 9 });
    stream.pass(Buffer.from('data: {"choices":[{"text":" two "}]}\r\n\r\n'));
    assert.deepEqual(restOf(stream), { prompt: 'One two', max_tokens: 8, min_tokens: 8 });
    assert.equal(
      readEvents(
        streamOf({ prompt: 'One' }, true, stream).pass(Buffer.from('data: {"choices":[{"text":" three"}]}\n\n')),
      ).text,
      'three',
    );
  });

  it('reports no more cached tokens than the prompt of the client has', () => {
    for (const [cached, expected] of [
      [4, 4],
      [11, 10],
    ]) {
      const stream = streamOf(CHAT);
      stream.pass(Buffer.concat([event({ content: 'One' }), event({ content: ' two' })]));
      const usage = { prompt_tokens: 12, completion_tokens: 1, prompt_tokens_details: { cached_tokens: cached } };
      const joined = readEvents(
        streamOf(CHAT, true, stream).pass(Buffer.from(`data: ${JSON.stringify({ choices: [], usage })}\n\n`)),
      ).usage;
      assert.deepEqual([joined.prompt_tokens, joined.prompt_tokens_details.cached_tokens], [10, expected]);
    }
  });

  for (const [text, failure] of [
    ['data: {"error":{"message":"died","code":500}}', /error event with 500/],
    ['data: {"object":"error","message":"full","code":503}', /error event with 503/],
    ['data: {"error":{"message":"slow down","code":"429"}}', /error event with 429/],
    ['data: {"error":{"message":"runner died","type":"api_error","code":null}}', /error event with 500/],
    ['error: {"code":500,"message":"of an older llama.cpp"}', /error event with 500/],
    ['data: {"choices":[{"delta":{},"finish_reason":"abort"}]}', /aborted/],
    ['data: {"error":{"message":"too long","code":400}}', /^undefined$/],
  ] as const)
    it(`knows whether its server has failed after ${text}`, () => {
      const stream = streamOf(CHAT);
      stream.pass(event({ content: 'The' }));
      const passed = stream.pass(Buffer.from(`${text}\n\ndata: [DONE]\n\n`));
      assert.match(`${stream.failure}`, failure);
      assert.equal(passed, stream.failure ? '' : `${text}\n\n`);
    });

  it('makes progress with each token, so that a healthy stream never counts as stalled', () => {
    const stream = streamOf(CHAT);
    for (let count = 1; count <= 20; count++) {
      stream.pass(event({ content: `word${count}` }));
      assert.equal(stream.progress, count);
    }
  });

  it('makes no progress by comments and pings', () => {
    const stream = streamOf(CHAT);
    stream.pass(event({ content: 'The' }));
    const pings = ':\n\n: keep-alive\r\n\r\nevent: ping\ndata: 2026-01-01\n\n';
    assert.deepEqual([stream.pass(Buffer.from(pings)), stream.progress, stream.failure], [pings, 1, undefined]);
  });

  it("takes its counts from llama.cpp's timings", () => {
    const stream = streamOf({ messages: [] });
    const last = {
      choices: [{ delta: {}, finish_reason: 'stop' }],
      timings: { cache_n: 30, prompt_n: 4, predicted_n: 9 },
    };
    stream.pass(Buffer.from(`data: ${JSON.stringify(last)}\n\n`));
    assert.deepEqual(stream.tokens, { input: 34, output: 9 });
  });

  it('fails when the next server takes the text for reasoning', () => {
    const first = streamOf(CHAT);
    first.pass(event({ content: 'The' }));
    const stream = streamOf(CHAT, true, first);
    assert.deepEqual([stream.pass(event({ reasoning: ' end' })), /as reasoning/.test(`${stream.failure}`)], ['', true]);
  });
});

describe('events that differ only in their token', () => {
  const DELTAS = {
    text: (content) => ({ content }),
    reasoning: (reasoning) => ({ reasoning }),
    reasoning_content: (text) => ({ content: null, reasoning_content: text }),
    'a tool call': (text) => ({ tool_calls: [{ index: 0, function: { arguments: text } }] }),
  };

  for (const [kind, deltaOf] of Object.entries(DELTAS)) {
    it(`are not parsed, even if the token has an escape (${kind})`, (t) => {
      const stream = streamOf(CHAT, false);
      for (const token of ['One', ' two']) stream.pass(event(deltaOf(token)));
      const events = Buffer.concat([' three', '\n', '"', 'é'].map((token) => event(deltaOf(token))));
      const parse = t.mock.method(JSON, 'parse');
      assert.deepEqual([stream.pass(events), stream.chunks], [String(events), 6]);
      assert.deepEqual(
        parse.mock.calls.map((call) => call.arguments[0]),
        ['"\\n"', '"\\""'],
      );
    });

    it(`are still invalid if the token is not a JSON string (${kind})`, () => {
      for (const token of ['\\', '\\x', '"', '\t']) {
        const stream = streamOf(CHAT, false);
        for (const earlier of ['One', ' two']) stream.pass(event(deltaOf(earlier)));
        assert.equal(stream.pass(Buffer.from(String(event(deltaOf('@'))).replace('@', token))), '');
        assert.match(`${stream.failure}`, /not a JSON object/);
      }
    });
  }

  it('leave a stream in the same state as events that are all parsed', () => {
    const mixedDeltas = [
      (text) => ({ content: text, reasoning: 'Hm' }),
      (text) => ({ reasoning: text, reasoning_content: text }),
      (text) => ({ reasoning: text, refusal: 'No' }),
    ];
    const run = fc.tuple(
      fc.constantFrom(...Object.values(DELTAS), ...mixedDeltas),
      fc.array(fc.constantFrom('a', ' b', '', ' ', '\n', '"', '\\', 'é😀', 'reasoning'), {
        maxLength: 20,
        size: 'max',
      }),
    );
    const stateOf = (stream) => [stream.chunks, stream.progress, stream.whyNotResumable, restOf(stream)];
    fc.assert(
      fc.property(fc.array(run, { maxLength: 4 }), fc.boolean(), (runs, resumes) => {
        const [stream, parsed] = [streamOf(CHAT, resumes), streamOf(CHAT, resumes)];
        for (const [index, delta] of runs.flatMap(([deltaOf, tokens]) => tokens.map(deltaOf)).entries()) {
          // A field that differs in each event keeps every template from matching.
          const expected = parsed.pass(event({ serial: index, ...delta })).replace(/"serial":\d+,/g, '');
          assert.deepEqual([stream.pass(event(delta)), stateOf(stream)], [expected, stateOf(parsed)]);
        }
        const last = Buffer.from(
          'data: {"choices":[],"usage":{"completion_tokens":1,"completion_tokens_details":{}}}\n\n',
        );
        assert.equal(streamOf(CHAT, resumes, stream).pass(last), streamOf(CHAT, resumes, parsed).pass(last));
      }),
    );
  });
});

for (const field of ['reasoning', 'reasoning_content'])
  describe(`a streamed chat with ${field}`, () => {
    const THOUGHTS = ['Let', ' me', ' see.'];
    const ANSWER = ['\n\n', 'It', ' is', ' four.'];
    const request = { ...CHAT, max_tokens: THOUGHTS.length + ANSWER.length };

    /** The events of a server that continues a reply after its reasoning. */
    function eventsFor({ messages: [, given], max_tokens: limit }: AnyJson) {
      if (given) assert.deepEqual([given.reasoning, given.reasoning_content], [THOUGHTS.join(''), THOUGHTS.join('')]);
      const all = [...THOUGHTS.map((text) => ({ [field]: text })), ...ANSWER.map((content) => ({ content }))];
      const skipped = given
        ? THOUGHTS.length + 1 + ANSWER.findIndex((_, at) => ANSWER.slice(0, at + 1).join('') === given.content)
        : 0;
      const deltas = all.slice(skipped, skipped + limit);
      const counts = {
        prompt_tokens: 10 + skipped,
        completion_tokens: deltas.length,
        total_tokens: 10 + skipped + deltas.length,
      };
      const usage = { ...counts, completion_tokens_details: { reasoning_tokens: given ? 0 : THOUGHTS.length } };
      return [
        ...deltas.map((delta) => event(delta)),
        event({}, 'stop'),
        Buffer.from(`data: ${JSON.stringify({ choices: [], usage })}\n\n`),
      ];
    }

    it('has the whole reply and the usage of one run, wherever its first two servers die', () => {
      const expected = readEvents(eventsFor(request).join(''));
      for (let firstCut = 1; firstCut <= request.max_tokens; firstCut++)
        for (let secondCut = 0; secondCut <= request.max_tokens; secondCut++) {
          let [stream, asked, body] = [streamOf(request), request, ''];
          for (const cut of [firstCut, secondCut]) {
            body += stream.pass(Buffer.concat(eventsFor(asked).slice(0, -2).slice(0, cut)));
            assert.equal(stream.whyNotResumable, undefined);
            [asked, stream] = [restOf(stream), streamOf(request, true, stream)];
          }
          const { text, usage, chunks } = readEvents(body + stream.pass(Buffer.concat(eventsFor(asked))));
          assert.deepEqual([text, usage], [expected.text, expected.usage], `cuts ${firstCut} and ${secondCut}`);
          assert.match(
            chunks.map(({ choices }) => choices[0]?.delta[field] ?? '').join(''),
            /^(?:Let[ mes.]*\n\n){0,2}Let me see\.$/,
          );
        }
    });

    it('begins again although its output is constrained, but only with --resume', () => {
      const constrained = { ...CHAT, response_format: { type: 'json_object' } };
      const [stream, without] = [streamOf(constrained), streamOf(constrained, false)];
      for (const each of [stream, without]) each.pass(event({ [field]: 'Hm' }));
      assert.deepEqual(
        [stream.whyNotResumable, restOf(stream), without.whyNotResumable],
        [undefined, constrained, 'the gateway runs without --resume'],
      );
    });

    it('holds its tool call back', () => {
      const stream = streamOf(CHAT);
      stream.pass(event({ [field]: 'Hm' }));
      assert.deepEqual([stream.pass(event({ tool_calls: [{ index: 0 }] })), stream.whyNotResumable], ['', undefined]);
    });
  });
