import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, describe, it } from 'node:test';
import type { ChatRequest } from '../../bench/routers/mock-engine.ts';
import { parseScenarios } from '../../bench/routers/replay/scenarios.ts';
import { readTrace, type TraceRow } from '../../bench/routers/replay/trace-file.ts';
import { fromTrace } from '../../bench/routers/replay/trace-workload.ts';

const folder = mkdtempSync(join(tmpdir(), 'rpcnet-traces-'));
after(() => rmSync(folder, { recursive: true }));

describe('a trace file', () => {
  it('may have a byte order mark, CRLF, blank lines and any order', () => {
    const file = write(`\uFEFF${line({ timestamp: 9 })}\r\n \r\n${line({})}\r\n`);
    assert.deepEqual(readTrace(file), [row(0, [0, 1]), row(9, [0, 1])]);
  });

  for (const [text, problem] of [
    ['{oops', 'a JSON object in UTF-8, got "{oops"'],
    ['null', 'a JSON object in UTF-8, got "null"'],
    [line({ timestamp: undefined }), 'timestamp to be a number of milliseconds, got nothing'],
    [line({ input_length: '600' }), 'input_length to be an integer of at least 1, got "600"'],
    [line({ output_length: -1 }), 'output_length to be an integer of at least 0, got -1'],
    [line({ hash_ids: [] }), 'hash_ids to be a list of at least one integer, got []'],
    [line({ hash_ids: [0, 1.5] }), 'hash_ids[1] to be an integer of at least 0, got 1.5'],
    [line({ input_length: 5_000 }), '10 hash_ids, one for every 512 of 5000 tokens, got 2'],
  ]) {
    it(`is refused with its line: expected ${problem}`, () => {
      const file = write(`${line({})}\n\n${text}`);
      assert.throws(
        () => readTrace(file),
        ({ message }: Error) => message.startsWith(`${file}, line 3: expected ${problem}. Write one`),
      );
    });
  }

  it('is refused if it is empty or missing', () => {
    assert.throws(() => readTrace(write('\n')), /has no requests/);
    assert.throws(() => readTrace(join(folder, 'missing')), /Cannot read .*missing \(ENOENT\)/);
  });
});

describe('the workload of a trace', () => {
  it('begins a later turn with the messages of the turn before', () => {
    const { users } = fromTrace([row(0, [0, 1, 2]), row(1, [0, 1, 3, 4])], 1);
    const [first, second] = users.flatMap(({ turns }) => turns).map((turn) => (turn.toBody() as ChatRequest).messages);
    assert.deepEqual(
      second?.map(({ role }) => role),
      ['system', 'user', 'assistant', 'user'],
    );
    assert.deepEqual(second?.slice(0, 2), first);
  });

  it('keeps exact times, and spreads those of a coarse clock over its tick', () => {
    const starts = (times: number[]): number[] =>
      fromTrace(
        times.map((atMs) => row(atMs, [0])),
        1,
      ).users.map(({ startMs }) => startMs);
    assert.deepEqual(starts([100, 105, 130]), [0, 5, 30]);
    const spread = starts([0, 0, 3_000, 3_000]);
    assert.equal(new Set(spread).size, 4);
    assert.deepEqual(
      spread.map((atMs) => Math.floor(atMs / 3_000)),
      [0, 0, 1, 1],
    );
  });
});

describe('scenarios', () => {
  it('name a trace after its file, and run it without modes unless it is listed', () => {
    const scenarios = parseScenarios(['b:two:restart'], [write(line({}), 'a_trace.jsonl'), write(line({}), 'b.jsonl')]);
    assert.deepEqual(
      scenarios.map(({ name, routerCount, hasRestart }) => [name, routerCount, hasRestart]),
      [
        ['a', 1, false],
        ['b:two:restart', 2, true],
      ],
    );
  });

  it('refuse an unknown workload or mode, and a name that is taken', () => {
    assert.throws(() => parseScenarios(['synthetic'], []), /got "synthetic".*--trace FILE/);
    assert.throws(() => parseScenarios(['window:three'], []), /got "three"/);
    assert.throws(() => parseScenarios([], [write(line({}), 'window.jsonl')]), /Two workloads are named "window"/);
  });
});

function line(changes: object): string {
  return JSON.stringify({ timestamp: 0, input_length: 1_000, output_length: 5, hash_ids: [0, 1], ...changes });
}

function row(atMs: number, blockIds: number[]): TraceRow {
  return { atMs, inputTokens: 500 * blockIds.length, outputTokens: 5, blockIds };
}

function write(text: string, name = 'some.jsonl'): string {
  writeFileSync(join(folder, name), text);
  return join(folder, name);
}
