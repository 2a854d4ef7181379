import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import fc from 'fast-check';
import { isObject } from '../../../../src/gateways/models/relay/openai-error.ts';
import { JsonSummary } from '../../../../src/gateways/models/responses/json-summary.ts';
import { type WholeOptions, WholeResponse } from '../../../../src/gateways/models/responses/response-reader.ts';
import { outcomeOf, responseOf } from '../../../../src/gateways/models/responses/server-failure.ts';

const LONG = 'a"]}\\'.repeat(20_000);
const data = Array(20).fill({ embedding: Array(1_000).fill(-0.125), error: 'not of the response' });

describe('the summary of JSON', () => {
  const strings = fc.string({ unit: fc.constantFrom(...'"\\[]{}é', 'x'.repeat(50)) });
  const values = fc.oneof(strings, fc.jsonValue({ maxDepth: 2 }), fc.array(fc.oneof(strings, fc.array(fc.integer()))));
  const names = fc.constantFrom('choices', 'choices"', 'usage', '[');
  const objects = fc.dictionary(names, fc.oneof(values, fc.array(fc.dictionary(names, values), { maxLength: 2 })));
  const texts = fc.tuple(objects, fc.constantFrom(0, 2)).map(([value, indent]) => JSON.stringify(value, null, indent));
  const sizes = fc.constantFrom(1, 2, 3, 50, 10_000);

  it('lacks only lists and long strings, wherever the chunks end', () => {
    fc.assert(
      fc.property(texts, sizes, (text, size) => assert.deepEqual(summaryOf(text, size), shortened(JSON.parse(text)))),
    );
  });

  it('is undefined for a text that is cut anywhere', () => {
    fc.assert(
      fc.property(
        texts,
        sizes,
        fc.nat(),
        (text, size, at) => summaryOf(text.slice(0, at % text.length), size) === undefined,
      ),
    );
  });
});

describe('a large whole response', () => {
  it('keeps its bytes, and has its usage counted wherever that is', () => {
    const text = JSON.stringify({ data, usage: { prompt_tokens: 9, completion_tokens: 2 }, text: LONG });
    const { failure, tokens, chunks } = read(text);
    assert.deepEqual([failure, tokens, String(Buffer.concat(chunks))], [undefined, { input: 9, output: 2 }, text]);
  });

  it('fails with all of its own error', () => {
    const text = JSON.stringify({ data, error: { message: LONG, code: 503 } });
    const { failure } = read(text);
    assert.deepEqual([outcomeOf(failure), String(failure && responseOf(failure)?.body)], ['503', text]);
  });

  const choice = (reason: string) => ({
    message: { content: LONG },
    logprobs: { content: data },
    finish_reason: reason,
  });
  for (const [what, text, expects, outcome] of [
    ['an aborted choice', JSON.stringify({ choices: ['stop', 'abort', 'stop'].map(choice) }), 'object', 'aborted'],
    ['choices in place of a stream', JSON.stringify({ choices: [choice('stop')] }), 'noChoices', 'invalid'],
    ['a cut after an item', JSON.stringify({ data: Array(9_000).fill({ a: [1] }) }).slice(0, -2), 'json', 'invalid'],
    ['text after its end', `${JSON.stringify({ data })}Traceback`, 'json', 'invalid'],
    ['a list in place of an object', JSON.stringify(data), 'object', 'invalid'],
    ['a list where any JSON will do', JSON.stringify(data), 'json', 'ok'],
  ] as const)
    it(`counts as ${outcome} with ${what}`, () => assert.equal(outcomeOf(read(text, expects).failure), outcome));
});

function read(text: string, expects: WholeOptions['expects'] = 'object'): WholeResponse {
  const reader = new WholeResponse({ status: 200, headers: [] }, { maxBytes: 1e9, expects });
  for (const chunk of chunksOf(text, 10_001)) reader.pass(chunk);
  reader.end();
  return reader;
}

function summaryOf(text: string, size: number): unknown {
  const summary = new JsonSummary();
  for (const chunk of chunksOf(text, size)) summary.add(chunk);
  return summary.parse();
}

function* chunksOf(text: string, size: number): Generator<Uint8Array> {
  const bytes = new TextEncoder().encode(text);
  for (let at = 0; at < bytes.length; at += size) yield bytes.subarray(at, at + size);
}

function shortened(value: unknown, path = ''): unknown {
  if (typeof value === 'string') return Buffer.byteLength(JSON.stringify(value)) - 2 > 128 ? '-' : value;
  if (Array.isArray(value)) return path === '/choices' ? value.map((item) => shortened(item, `${path}/`)) : [];
  if (!isObject(value)) return value;
  return Object.fromEntries(
    Object.entries(value).map(([name, member]) => [name, shortened(member, `${path}/${name}`)]),
  );
}
