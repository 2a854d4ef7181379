import { styleText } from 'node:util';
import { printable } from '../codegen/diagnostic.ts';

/**
 * A value as one line of JSON, or indented for a terminal. Characters that could steer a terminal
 * are escaped; the value is the same.
 */
export function jsonText(value: unknown, layout: 'line' | 'indented' = 'line'): string {
  const escaped = (character: string): string => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`;
  return JSON.stringify(value, undefined, layout === 'line' ? undefined : 2).replace(STEERING, escaped);
}

/** Those that JSON does not escape by itself. */
const STEERING = /[\u007f-\u009f\u202a-\u202e\u2066-\u2069]/gu;

/**
 * Text from another program on one line. With a line break in its name, a node could show lines
 * about others.
 */
export function lineText(text: string): string {
  return printable(text).replace(/[\t\n]/gu, '\ufffd');
}

/** How a cell of a table looks on a terminal. */
export type CellStyle = 'good' | 'bad' | 'warning' | 'quiet';

export type Cell = string | { readonly text: string; readonly style: CellStyle };

/**
 * Lines of a table whose first row is its head. Columns are as wide as their longest cell, and
 * numbers are aligned to the right.
 *
 * @param paint colors a cell; by default cells are plain
 */
export function tableLines(
  rows: readonly (readonly Cell[])[],
  paint: (text: string, style: CellStyle) => string = (text) => text,
): string[] {
  const texts = rows.map((row) => row.map((cell) => lineText(typeof cell === 'string' ? cell : cell.text)));
  const [head = []] = texts;
  const widths = head.map((_, column) =>
    texts.reduce((most, row) => Math.max(most, Math.min(MAX_WIDTH, row[column]?.length ?? 0)), 0),
  );
  const isNumeric = head.map((_, column) =>
    texts.slice(1).every((row) => /^(?:[\d.,]*(?: (?:ms|s|%|of \d+))?|-)$/u.test(row[column] ?? '')),
  );
  return texts.map((row, index) =>
    row
      .map((text, column) => {
        const cell = rows[index]?.[column];
        const width = column === row.length - 1 && !isNumeric[column] ? 0 : (widths[column] as number);
        const space = ' '.repeat(Math.max(0, width - text.length));
        const style = index === 0 ? 'quiet' : typeof cell === 'object' ? cell.style : undefined;
        const painted = style === undefined ? text : paint(text, style);
        return isNumeric[column] ? space + painted : painted + space;
      })
      .join('   ')
      .trimEnd(),
  );
}

/** A longer cell moves only the rest of its own line. */
const MAX_WIDTH = 256;

/** Colors text for standard output, if that is a terminal. */
export function paintForOutput(text: string, style: CellStyle): string {
  return wantsColor(process.stdout, process.env) ? styleText(COLORS[style], text) : text;
}

/**
 * Whether output may have colors: only on a terminal that can show them, and not if `NO_COLOR` is
 * set (https://no-color.org).
 */
export function wantsColor(
  stream: { readonly isTTY?: boolean },
  env: Readonly<Record<string, string | undefined>>,
): boolean {
  return stream.isTTY === true && (env.NO_COLOR ?? '') === '' && env.TERM !== 'dumb';
}

const COLORS = { good: 'green', bad: 'red', warning: 'yellow', quiet: 'dim' } as const;
