import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { serveModel } from '../../../src/models.ts';
import { count } from '../../integration/models/counting-model.ts';
import { errorOf, ModelPool } from '../../integration/models/pool.ts';
import { type AnyJson, readEvents } from '../../support/mock-model-server.ts';

const asking = (content: unknown) => ({ messages: [{ role: 'user', content }] });
const STREAM = { stream: true, stream_options: { include_usage: true } };

describe('a chat model in TypeScript', () => {
  it('is served with and without a stream, and keeps to max_tokens', async (t) => {
    const pool = new ModelPool(t);
    await pool.gateway();
    await pool.ready(serveModel({ ...pool.options, name: 'smol', generate: count }));
    const { choices, usage } = (await (await pool.chat()).json()) as AnyJson;
    assert.deepEqual([choices[0].message.content, choices[0].finish_reason, usage.total_tokens], ['12345', 'stop', 15]);
    const { text, chunks, isDone } = readEvents(await (await pool.chat({ stream: true, max_tokens: 3 })).text());
    assert.deepEqual(
      [text, chunks[0].choices[0].delta.role, chunks.at(-1).choices[0].finish_reason, isDone],
      ['123', 'assistant', 'length', true],
    );
    assert.match(
      await errorOf(pool.chat({ ...asking([{ type: 'text', text: 'refuse' }]), ...STREAM })),
      /^400 .*too long$/,
    );
    assert.match(await errorOf(pool.chat({ messages: [] })), /^400 .*messages/);
    assert.match(await errorOf(pool.chat({ max_tokens: 0 })), /^400 .*max_tokens/);
  });

  it('runs in a thread, and is continued when that crashes', async (t) => {
    const pool = new ModelPool(t);
    await pool.gateway({ resume: true, workers: { waitForWorkerMs: 60_000 } });
    await pool.ready(
      serveModel({
        ...pool.options,
        name: 'smol',
        module: new URL('../../integration/models/counting-model.ts', import.meta.url),
      }),
    );
    const { text, usage, error } = readEvents(await (await pool.chat({ ...asking('crash'), ...STREAM })).text());
    assert.deepEqual(
      [text, usage, error],
      ['12345', { prompt_tokens: 10, completion_tokens: 5, total_tokens: 15 }, undefined],
    );
  });

  it('needs a name, and either a generator or a module', async () => {
    await assert.rejects(serveModel({ name: 'smol' }), /either generate, or a module/);
    await assert.rejects(serveModel({ generate: count } as never), /name/);
  });
});
