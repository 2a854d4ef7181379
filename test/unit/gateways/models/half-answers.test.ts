import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { JsonBody } from '../../../../src/gateways/models/dialects/json-body.ts';
import { CHAT_PATH, INFERENCE_ROUTES, OVERRIDABLE_ROUTES } from '../../../../src/gateways/models/dialects/routes.ts';
import { maxResponseBytesOf } from '../../../../src/gateways/models/gateway/body-memory.ts';
import { tokensIn } from '../../../../src/gateways/models/responses/response-reader.ts';
import { outcomeOf } from '../../../../src/gateways/models/responses/server-failure.ts';
import type { AnyJson } from '../../../support/mock-model-server.ts';

const CHAT = { messages: [{ role: 'user', content: 'Hi' }] };
const DONE = 'data: [DONE]\n\n';
const event = (value: object) => `data: ${JSON.stringify(value)}\n\n`;
const chunk = (content: string, reason: string | null = null, index = 0) =>
  event({ choices: [{ index, delta: { content }, finish_reason: reason }] });

describe('a response without a stream', () => {
  const chat = (reason: string | null, content = '10') => ({
    choices: [{ message: { content }, finish_reason: reason }],
  });
  const ollama = { system_fingerprint: 'fp_ollama' };
  const rendered = { _debug_info: { rendered_template: 'Hi' } };
  for (const [what, path, body, outcome] of [
    ["Ollama's chat without a finish reason", CHAT_PATH, { ...ollama, ...chat(null) }, 'aborted'],
    ["Ollama's long chat without a finish reason", CHAT_PATH, { ...ollama, ...chat(null, '0'.repeat(1e5)) }, 'aborted'],
    ["Ollama's completion without a finish reason", '/v1/completions', { ...ollama, ...chat(null) }, 'aborted'],
    ["Ollama's finished chat", CHAT_PATH, { ...ollama, ...chat('stop') }, 'ok'],
    ["another server's chat without a finish reason", CHAT_PATH, chat(null), 'ok'],
    ['a native chat that is not done', '/api/chat', { done: false }, 'aborted'],
    ['a native completion that is not done', '/api/generate', { done: false }, 'aborted'],
    ['a job that is not done', '/v1/images/generations', { done: false }, 'ok'],
    ['a rendered chat', CHAT_PATH, { ...ollama, ...chat(null), ...rendered }, 'ok'],
    ['a rendered native chat', '/api/chat', { done: false, ...rendered }, 'ok'],
    ['a message without a stop reason', '/v1/messages', { type: 'message' }, 'aborted'],
    ['a message with a stop reason', '/v1/messages', { type: 'message', stop_reason: 'end_turn' }, 'ok'],
    ['a count of tokens', '/v1/messages/count_tokens', { input_tokens: 7 }, 'ok'],
  ] as const)
    it(`counts as ${outcome} if it is ${what}`, () => {
      assert.equal(read(path, JSON.stringify(body), { type: 'application/json' }).outcome, outcome);
    });

  it('may take a quarter of a small container, or half of a larger maxBufferedBytes', () => {
    const limitOf = (container, buffered) =>
      maxResponseBytesOf({ memoryLimitBytes: container * 2 ** 20 }, buffered * 2 ** 20) / 2 ** 20;
    assert.deepEqual([limitOf(512, 64), limitOf(Infinity, 64), limitOf(512, 1_024)], [128, 256, 512]);
  });

  it('names the limit to raise if it is too large', () => {
    const { reader } = read(CHAT_PATH, JSON.stringify(chat('stop')), { type: 'application/json', maxBytes: 10 });
    assert.match(reader.failure.message, /more than 10 bytes: .*raise .*server\.tuning\.maxBufferedBytes/);
  });
});

describe('a response of /v1/responses', () => {
  const response = (text: string, tokens: number, status = 'completed') => ({
    status,
    output: [{ type: 'message', content: [{ type: 'output_text', text }] }],
    usage: { total_tokens: tokens },
  });
  for (const [what, body, isOllama, outcome] of [
    ["Ollama's text without tokens", response('10', 0), true, 'aborted'],
    ["Ollama's long text without tokens", response('0'.repeat(1e5), 0), true, 'aborted'],
    ["Ollama's text with tokens", response('10', 7), true, 'ok'],
    ["Ollama's response after only loading the model", response('', 0), true, 'ok'],
    ["another server's text without tokens", response('10', 0), false, 'ok'],
    ['cancelled', response('10', 7, 'cancelled'), false, 'aborted'],
  ] as const)
    it(`counts as ${outcome} if it is ${what}`, () => {
      assert.equal(
        read('/v1/responses', JSON.stringify(body), { type: 'application/json', isOllama }).outcome,
        outcome,
      );
    });

  it('loses the last event of its stream if it is cancelled', () => {
    const text = event({ type: 'response.output_text.delta' });
    const last = event({ type: 'response.completed', response: response('10', 7, 'cancelled') });
    const { outcome, output } = read('/v1/responses', text + last);
    assert.deepEqual([outcome, output], ['aborted', text]);
  });
});

describe('a streamed message', () => {
  const text = event({ type: 'content_block_delta' });
  const stopReason = (reason: string | null) => event({ type: 'message_delta', delta: { stop_reason: reason } });
  const message = (...middle: string[]) =>
    event({ type: 'message_start' }) + middle.join('') + event({ type: 'message_stop' });

  it('ends with an error in place of message_stop if its only stop reason is null', () => {
    const { outcome, output, reader } = read('/v1/messages', message(text, stopReason(null)));
    assert.equal(outcome, 'aborted');
    assert.match(output + reader.errorEvent(errorWith('Aborted')), /"stop_reason":null\}\}\n\nevent: error\n/);
  });

  it('can still fail over if it is aborted before its first token', () => {
    const { outcome, output, reader } = read('/v1/messages', message(stopReason(null)));
    assert.deepEqual([outcome, output, reader.whyNotResumable], ['aborted', '', undefined]);
  });

  it('passes unchanged if any event has a stop reason, or no event has that member', () => {
    const [usage, end] = [stopReason(null), stopReason('end_turn')];
    for (const body of [message(text, end, usage), message(usage, text, end), message(end), message(text)]) {
      const { outcome, output } = read('/v1/messages', body);
      assert.deepEqual([outcome, output], ['ok', body]);
    }
  });
});

describe('a streamed transcription', () => {
  it('fails if its server aborts it', () => {
    const { outcome, output } = read('/v1/audio/transcriptions', chunk('One') + chunk('', 'abort') + DONE);
    assert.deepEqual([outcome, output], ['aborted', chunk('One')]);
  });
});

describe('a stream with more choices than its n', () => {
  const start = chunk('Yes.') + chunk('One,', null, 1) + chunk('', 'stop');

  it('is complete only when every choice that has begun has finished', () => {
    assert.equal(read(CHAT_PATH, start).outcome, 'broke_off');
    assert.equal(read(CHAT_PATH, start + chunk('', 'stop', 1)).outcome, 'ok');
  });

  it('notices a choice that is not the first of its event', () => {
    const choices = [0, 1].map((index) => ({ index, delta: { content: 'a' } }));
    assert.equal(read(CHAT_PATH, event({ choices }) + chunk('', 'stop')).outcome, 'broke_off');
  });

  it('is not resumed, because the texts of its choices would be mixed', () => {
    for (const request of [
      { ...CHAT, n_cmpl: 2 },
      { prompt: 'Hi', prompt_embeds: 'AAAA' },
    ])
      assert.notEqual(read(CHAT_PATH, chunk('One'), { request }).reader.whyNotResumable, undefined);
  });
});

describe('a resumed stream', () => {
  const resume = (rest: string, options = {}) =>
    read(CHAT_PATH, rest, { ...options, previous: read(CHAT_PATH, chunk('Do not') + chunk(' '), options).reader });
  const emptyRest = chunk('') + chunk('', 'stop') + DONE;

  for (const [what, rest] of Object.entries({
    'stops at once': emptyRest,
    'sends only [DONE]': DONE,
    'only repeats the final space': chunk(' ', 'stop') + DONE,
  }))
    it(`fails, and can be resumed again, if the next server ${what}`, () => {
      const { outcome, output, reader } = resume(rest);
      assert.deepEqual([outcome, reader.whyNotResumable], ['invalid', undefined]);
      assert.doesNotMatch(output, /stop|DONE/);
    });

  it('succeeds with a rest that is one word or a tool call', () => {
    const toolCall = { index: 0, delta: { tool_calls: [{ index: 0 }] } };
    for (const rest of [
      chunk(' go', 'stop'),
      event({ choices: [toolCall] }),
      event({ choices: [{ ...toolCall, finish_reason: 'stop' }] }),
    ])
      assert.equal(resume(rest + DONE).outcome, 'ok');
  });

  for (const [what, options] of Object.entries({
    'its server is known to continue a text': { continuesText: true },
    'it has reached max_tokens': { request: { ...CHAT, max_tokens: 1 } },
    'it is a completion, which has no chat template': { request: { prompt: 'Hi' } },
  }))
    it(`may have an empty rest if ${what}`, () => assert.equal(resume(emptyRest, options).outcome, 'ok'));
});

describe('an event that the gateway writes', () => {
  const text = 'a\u2028b\u2029c\u0085d';
  const escaped = /a\\u2028b\\u2029c\\u0085d/;

  it('escapes line separators in resumed text', () => {
    const previous = read(CHAT_PATH, chunk('One')).reader;
    assert.match(read(CHAT_PATH, chunk(text), { previous }).output, escaped);
  });

  for (const path of [CHAT_PATH, '/v1/messages', '/v1/responses', '/v1/audio/speech', '/completion', '/api/chat'])
    it(`escapes line separators in an error at ${path}`, () => {
      const type = path === '/api/chat' ? 'application/x-ndjson' : undefined;
      assert.match(read(path, '', { type }).reader.errorEvent(errorWith(text)), escaped);
    });
});

describe("the input tokens of Anthropic's API", () => {
  it('include those that were read from the cache or written to it', () => {
    const usage = { input_tokens: 8, cache_read_input_tokens: 100, cache_creation_input_tokens: 20_000 };
    assert.deepEqual(tokensIn({ usage }), { input: 20_108 });
    assert.deepEqual(tokensIn({ usage: { ...usage, cache_creation_input_tokens: null } }), { input: 108 });
  });
});

/** Reads a server's whole response with the reader of this route. */
function read(path: string, body: string, { type = 'text/event-stream', request = CHAT, ...options }: AnyJson = {}) {
  const { dialect } = INFERENCE_ROUTES.get(path) ?? OVERRIDABLE_ROUTES.get(path);
  const json = { body: new JsonBody(Buffer.from(JSON.stringify(request))), value: request };
  const reader = dialect.prepare(type === 'application/json' ? undefined : json)(
    { status: 200, headers: [['content-type', type]] },
    { maxBytes: 1e6, skips: () => false, resumes: true, continuesText: false, ...options },
  );
  const passed = reader.pass(Buffer.from(body));
  const output = reader.failure ? passed : passed + reader.end();
  return { reader, output, outcome: outcomeOf(reader.failure) };
}

function errorWith(message: string) {
  return { status: 502, headers: {}, body: { error: { message } } };
}
