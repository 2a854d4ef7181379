import assert from 'node:assert/strict';
import type { ServerResponse } from 'node:http';
import { describe, it, type TestContext } from 'node:test';
import { serveModel } from '../../../src/models.ts';
import { type AnyJson, readEvents, TOKENS } from '../../support/mock-model-server.ts';
import { errorOf, ModelPool } from './pool.ts';

const OLLAMA = { models: ['smol:latest'], details: { owned_by: 'library' } };
const CONTINUATION = { model: 'smol', previous_response_id: 'resp_1' };
const diesAfterTwoTokens = { onEvent: (index: number, response: ServerResponse) => index === 3 && response.end() };

async function start(t: TestContext) {
  const pool = new ModelPool(t, 'direct');
  await pool.gateway({ resume: true, workers: { ejectWorkers: false } });
  return pool;
}

describe("Ollama's cut answer", () => {
  it('fails over, and is an error if every server cuts it', async (t) => {
    const pool = await start(t);
    const override = (response: ServerResponse) =>
      response.end(JSON.stringify({ system_fingerprint: 'fp_ollama', choices: [{ finish_reason: null }] }));
    await pool.server('ollama', {}, { ...OLLAMA, override });
    const fallback = await pool.server('fallback', { fallback: true });
    assert.equal(((await (await pool.chat()).json()) as AnyJson).id, 'fallback');
    fallback.override = override;
    assert.match(await errorOf(pool.chat()), /^502 .*aborted/);
  });

  it('is an error at /v1/responses, where it has text but no tokens', async (t) => {
    const pool = await start(t);
    const body = { status: 'completed', output: [{ content: [{ text: '10' }] }], usage: { total_tokens: 0 } };
    const override = (response: ServerResponse) =>
      response.writeHead(200, { 'content-type': 'application/json' }).end(JSON.stringify(body));
    await pool.server('ollama', {}, { ...OLLAMA, override });
    assert.match(await errorOf(pool.post('/v1/responses', { model: 'smol', input: 'Hi' })), /^502 .*aborted/);
  });
});

describe('a request with previous_response_id', () => {
  it('gets 404 from a sole Ollama, which never sees it', async (t) => {
    const pool = await start(t);
    const ollama = await pool.server('ollama', {}, OLLAMA);
    assert.match(await errorOf(pool.post('/v1/responses', CONTINUATION)), /^404 .*send the whole conversation/);
    assert.equal(ollama.requests.length, 0);
  });

  it('passes Ollama by for a server that may have the response', async (t) => {
    const pool = await start(t);
    await pool.server('ollama', {}, OLLAMA);
    await pool.server('storing', { fallback: true });
    assert.equal(((await (await pool.post('/v1/responses', CONTINUATION)).json()) as AnyJson).id, 'storing');
  });

  it('reaches Ollama as a chat, where that member means nothing', async (t) => {
    const pool = await start(t);
    await pool.server('ollama', {}, OLLAMA);
    assert.equal((await pool.chat(CONTINUATION)).status, 200);
  });
});

describe('a broken stream', () => {
  it('is resumed by Ollama if it is a chat, but not if it is a completion', async (t) => {
    const pool = await start(t);
    await pool.server('main', {}, diesAfterTwoTokens);
    const ollama = await pool.server('ollama', { fallback: true }, OLLAMA);
    assert.equal(readEvents(await (await pool.chat({ stream: true })).text()).text, TOKENS.join(''));
    const completion = await pool.post('/v1/completions', { model: 'smol', prompt: 'Hi', stream: true });
    assert.ok(readEvents(await completion.text()).error);
    assert.equal(ollama.requests.length, 1);
  });

  for (const [owner, isError] of [
    ['vllm', true],
    ['llamacpp', false],
  ] as const)
    it(`${isError ? 'fails' : 'succeeds'} if a server of ${owner} adds nothing`, async (t) => {
      const pool = await start(t);
      const override = (response: ServerResponse, json: AnyJson) => {
        const choice = json.continue_final_message ? { finish_reason: 'stop' } : { delta: { content: 'Yes.' } };
        response.writeHead(200, { 'content-type': 'text/event-stream' });
        response.end(`data: ${JSON.stringify({ choices: [choice] })}\n\n`);
      };
      for (const name of 'ab') await pool.server(name, {}, { details: { owned_by: owner }, override });
      const { text, error, isDone } = readEvents(await (await pool.chat({ stream: true })).text());
      assert.deepEqual([text, error !== undefined, isDone], ['Yes.', isError, !isError]);
    });
});

describe('the events of a model in TypeScript', () => {
  it('escape the characters at which Python splits lines', async (t) => {
    const pool = await start(t);
    async function* generate() {
      yield '\u2028\u2029\u0085';
    }
    await pool.ready(serveModel({ ...pool.options, name: 'smol', generate }));
    assert.match(await (await pool.chat({ stream: true })).text(), /"\\u2028\\u2029\\u0085"/);
  });
});
