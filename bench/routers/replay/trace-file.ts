// Reads a trace in Mooncake's format (github.com/kvcache-ai/Mooncake, FAST25-release/traces): one request on each line.
import { readFileSync } from 'node:fs';
import { BLOCK_TOKENS } from './workload.ts';

export interface TraceRow {
  readonly atMs: number;
  readonly inputTokens: number;
  readonly outputTokens: number;
  /** Prompts with the same id are the same up to the end of that block. */
  readonly blockIds: readonly number[];
}

const ADVICE =
  'Write one request on each line, such as {"timestamp":0,"input_length":600,"output_length":50,"hash_ids":[0,1]}';

/** Returns the requests in order of time. @throws Error if the file is unreadable, empty or has a bad line */
export function readTrace(file: string): TraceRow[] {
  const rows = readLines(file).flatMap((line, index) => {
    try {
      return line === '' ? [] : [parseRow(line)];
    } catch (error) {
      throw new Error(`${file}, line ${index + 1}: ${(error as Error).message}. ${ADVICE}`);
    }
  });
  if (rows.length === 0) throw new Error(`${file} has no requests. ${ADVICE}`);
  return rows.sort((a, b) => a.atMs - b.atMs);
}

function readLines(file: string): string[] {
  try {
    // Trimming also removes a byte order mark and carriage returns.
    return readFileSync(file, 'utf8')
      .split('\n')
      .map((line) => line.trim());
  } catch (error) {
    throw new Error(
      `Cannot read ${file} (${(error as NodeJS.ErrnoException).code}). Give --trace the path of a .jsonl file.`,
    );
  }
}

function parseRow(line: string): TraceRow {
  const { timestamp, input_length: input, output_length: output, hash_ids: ids } = parseObject(line);
  if (typeof timestamp !== 'number' || Math.abs(timestamp) > Number.MAX_SAFE_INTEGER)
    throw mismatch('timestamp to be a number of milliseconds', timestamp);
  const inputTokens = parseInteger('input_length', input, 1);
  const outputTokens = parseInteger('output_length', output, 0);
  if (!Array.isArray(ids) || ids.length === 0) throw mismatch('hash_ids to be a list of at least one integer', ids);
  const blocks = inputTokens / BLOCK_TOKENS;
  // A trace may leave out the block that is not full.
  if (Math.abs(ids.length - blocks) > 1)
    throw mismatch(`${Math.ceil(blocks)} hash_ids, one for every ${BLOCK_TOKENS} of ${inputTokens} tokens`, ids.length);
  return {
    atMs: timestamp,
    inputTokens,
    outputTokens,
    blockIds: ids.map((id, index) => parseInteger(`hash_ids[${index}]`, id, 0)),
  };
}

function parseObject(line: string): Record<string, unknown> {
  try {
    if (line.startsWith('{')) return JSON.parse(line);
  } catch {
    // Reported below, like any other line that is not an object.
  }
  throw mismatch('a JSON object in UTF-8', line);
}

function parseInteger(name: string, value: unknown, minimum: number): number {
  if (typeof value === 'number' && Number.isInteger(value) && value >= minimum) return value;
  throw mismatch(`${name} to be an integer of at least ${minimum}`, value);
}

function mismatch(expected: string, value: unknown): Error {
  const text = typeof value === 'number' ? String(value) : (JSON.stringify(value) ?? 'nothing');
  return new Error(`expected ${expected}, got ${text.length > 80 ? `${text.slice(0, 80)}…` : text}`);
}
