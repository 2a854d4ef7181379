// Turns a trace into chat requests. A trace has no text and no message boundaries, so both are made up, at one character a token.
import { median } from '../../shared/statistics.ts';
import { createRandom } from '../text.ts';
import { CHAT } from './apis.ts';
import type { TraceRow } from './trace-file.ts';
import { BLOCK_TOKENS, type Block, toText, type Workload } from './workload.ts';

const SERVER = { slots: 64, cacheTokens: 2_000_000, prefillMs: 0.1 };
const BOUNDARY = '|';

/** Every row is sent at its own time, however slow the responses are. A first block that all rows share is the system prompt. */
export function fromTrace(rows: readonly TraceRow[], seed: number): Workload {
  const hasSystem = rows.every(({ blockIds }) => blockIds[0] === rows[0]?.blockIds[0]);
  const texts = writeBlocks(rows, hasSystem, seed);
  const times = spreadTimes(rows, seed);
  const users = rows.map((row, index) => {
    const toBody = (): object => {
      const parts = row.blockIds.map((id) => texts.get(id));
      const system = hasSystem && parts.length > 1 ? parts.shift() : undefined;
      return CHAT.toBody({ system, texts: parts.join('').split(BOUNDARY) });
    };
    const turn = {
      api: CHAT,
      prompt: toBlocks(row),
      written: [],
      outputTokens: Math.max(1, row.outputTokens),
      pauseMs: 0,
      toBody,
    };
    return { startMs: times[index] as number, turns: [turn] };
  });
  return { serverCount: 8, server: SERVER, users };
}

/**
 * Returns the text of every block. A request is the next turn of an earlier one if it has all of that one's full blocks, and is longer
 * by over half of its response. Its messages then begin with exactly that one's messages.
 */
function writeBlocks(rows: readonly TraceRow[], hasSystem: boolean, seed: number): Map<number, string> {
  const texts = new Map<number, string>();
  const byLastFullBlock = new Map<number | undefined, TraceRow>();
  for (const row of rows) {
    for (const [index, { id, tokens }] of toBlocks(row).entries()) {
      if (texts.has(id)) continue;
      const earlier = index > (hasSystem ? 1 : 0) ? byLastFullBlock.get(row.blockIds[index - 1]) : undefined;
      const isNextTurn = earlier !== undefined && row.inputTokens > earlier.inputTokens + earlier.outputTokens / 2;
      const textId = seed * 1e6 + texts.size;
      const history = isNextTurn
        ? [texts.get(earlier.blockIds.at(-1) as number), toText(textId, 16), ''].join(BOUNDARY)
        : '';
      texts.set(id, history + toText(textId, tokens - history.length));
    }
    byLastFullBlock.set(row.blockIds.at(-2), row);
  }
  return texts;
}

/** If most requests share their timestamp, the trace's clock is coarse, and they are spread over its tick. */
function spreadTimes(rows: readonly TraceRow[], seed: number): number[] {
  const ticks = [...new Set(rows.map(({ atMs }) => atMs))];
  const gaps = ticks.slice(1).map((atMs, index) => atMs - (ticks[index] as number));
  const tickMs = gaps.length > 0 && ticks.length <= rows.length / 2 ? median(gaps) : 0;
  const random = createRandom(seed);
  return rows.map(({ atMs }) => atMs - (ticks[0] as number) + random() * tickMs).sort((a, b) => a - b);
}

function toBlocks({ blockIds, inputTokens }: TraceRow): Block[] {
  return blockIds.map((id, index) => ({
    id,
    tokens: Math.max(1, Math.min(BLOCK_TOKENS, inputTokens - BLOCK_TOKENS * index)),
  }));
}
