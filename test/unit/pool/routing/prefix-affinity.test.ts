import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { crc32 } from 'node:zlib';
import { AffinityChoice } from '../../../../src/pool/routing/affinity.ts';
import type { Candidate } from '../../../../src/pool/routing/candidate.ts';
import { hashPrompt, SentPrompts } from '../../../../src/pool/routing/sent-prompts.ts';
import { withLoads } from './candidates.ts';

const chat = (system: string, question: string): string =>
  JSON.stringify([...(system ? [{ role: 'system', content: system }] : []), { role: 'user', content: question }]).slice(
    0,
    -1,
  );
const nextTurn = (text: string): string =>
  `${text},{"role":"assistant","content":"Yes"},{"role":"user","content":"Why?"}`;
const SYSTEM = 'Be brief. '.repeat(200);

/** A fresh caller. `send` returns the index of the worker that gets a text while the workers have these loads. */
function newCaller(capacity = Number.POSITIVE_INFINITY): (text: string, loads: readonly number[]) => number {
  const choice = new AffinityChoice();
  const weigh = (worker: Candidate): Candidate =>
    Number.isFinite(capacity) ? { ...worker, capacity, cost: worker.cost / capacity } : worker;
  return (text, loads) => choice.choose(withLoads(...loads).map(weigh), { prefixOf: text }, loads.length);
}

/** The loads of two workers, of which one has `calls`. */
const busyAt = (index: number, calls = 1): number[] => (index === 0 ? [calls, 0] : [0, calls]);

describe('affinity by prefix', () => {
  for (const capacity of [4, Number.POSITIVE_INFINITY]) {
    for (const [name, first, second] of [
      ['short chats', chat('', 'a'), chat('', 'b')],
      ['unrelated chats', chat('', 'a'.repeat(500)), chat('', 'b'.repeat(500))],
      ['chats with one system prompt', chat(SYSTEM, 'a'), chat(SYSTEM, 'b'.repeat(100))],
      ['identical chats', chat(SYSTEM, 'a'), chat(SYSTEM, 'a')],
    ] as const)
      for (const earlierChats of [0, 50])
        it(`keeps two ${name} apart after ${earlierChats} others, with capacity ${capacity}`, () => {
          const send = newCaller(capacity);
          for (let i = 0; i < earlierChats; i++) send(chat('', `${i} `.repeat(30)), [0, 0]);
          const worker = send(first, [0, 0]);
          assert.equal(send(second, busyAt(worker)), 1 - worker);
        });

    it(`sends later turns to their busy worker while another is idle, with capacity ${capacity}`, () => {
      const send = newCaller(capacity);
      for (const worker of [0, 1])
        assert.equal(send(chat(SYSTEM, `${worker} `.repeat(100)), busyAt(1 - worker)), worker);
      for (const worker of [0, 1])
        assert.equal(send(nextTurn(chat(SYSTEM, `${worker} `.repeat(100))), busyAt(worker, 2)), worker);
    });

    it(`sends a new conversation to the least busy worker, with capacity ${capacity}`, () => {
      const send = newCaller(capacity);
      for (let i = 0; i < 30; i++) assert.equal(send(chat(SYSTEM, `question ${i}`), [3, 2, 3]), 1);
    });
  }

  it('prefers a worker with an old report of a call to one with a call from here', () => {
    const choice = new AffinityChoice();
    const workers = withLoads(1, 1).map((worker, index) => ({ ...worker, cost: index === 0 ? 1 : 0.5 }));
    for (let i = 0; i < 30; i++) assert.equal(choice.choose(workers, { prefixOf: chat('', `${i}`) }, 2), 1);
  });

  it('moves a conversation away from an overloaded worker, and keeps it at the new one', () => {
    const send = newCaller();
    const text = chat('', 'a');
    const worker = send(text, [0, 0]);
    assert.equal(send(nextTurn(text), busyAt(worker, 10)), 1 - worker);
    assert.equal(send(nextTurn(nextTurn(text)), busyAt(1 - worker)), 1 - worker);
  });

  it('follows a conversation that is longer than what is read of it', () => {
    const send = newCaller();
    const text = chat('', 'a'.repeat(1_200_000));
    const worker = send(text, [0, 0]);
    assert.equal(send(nextTurn(text), busyAt(worker)), worker);
  });

  it('keeps the turns of one user together although each text has another end', () => {
    const send = newCaller();
    const workers = Array.from({ length: 20 }, (_, turn) =>
      send(`${SYSTEM}${'And then? '.repeat(30 * turn)}\nAssistant:`, [0, 0, 0, 0]),
    );
    assert.equal(new Set(workers).size, 1);
  });

  it('lets callers that share busy workers agree on a conversation that one of them has not seen', () => {
    const shared = (...loads: number[]): Candidate[] =>
      withLoads(...loads).map((worker) => ({ ...worker, cost: 0.75 * worker.cost }));
    for (let i = 0; i < 20; i++) {
      const text = `${i} `.repeat(30);
      const worker = new AffinityChoice().choose(shared(3, 4), { prefixOf: text }, 2);
      assert.equal(new AffinityChoice().choose(shared(4, 3), { prefixOf: nextTurn(text) }, 2), worker);
    }
  });
});

describe('the memory of sent prompts', () => {
  it('has the same hashes with the crc32 of Node.js', () => {
    const parts = [Buffer.from(SYSTEM), Buffer.from('Grüße')];
    assert.deepEqual(hashPrompt(parts, [2_003]), hashPrompt(parts, [2_003], crc32));
  });

  it('keeps the last 250,000 hashes, and never more than twice as many', () => {
    const sent = new SentPrompts();
    const first = sent.read('a'.repeat(512));
    let hash = 0;
    const addHashes = (count: number) => {
      for (let left = count; left > 0; left -= 250)
        sent.add('other', { ...first, prefixes: Array.from({ length: 250 }, () => ({ length: 1, hash: hash++ })) });
      return sent.lengthAt('a', first);
    };
    sent.add('a', first);
    assert.deepEqual([addHashes(250_000), addHashes(251_000)], [512, 0]);
  });
});
