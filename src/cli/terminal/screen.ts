import { styleText } from 'node:util';
import { printable } from '../../codegen/sources/diagnostic.ts';

/**
 * Formats a value as JSON, on one line or indented. Characters that could control a terminal are
 * written as escapes, which does not change the parsed value.
 */
export function jsonText(value: unknown, layout: 'line' | 'indented' = 'line'): string {
  const escapeCharacter = (character: string): string => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`;
  return JSON.stringify(value, undefined, layout === 'line' ? undefined : 2).replace(
    TERMINAL_CONTROL_CHARACTERS,
    escapeCharacter,
  );
}

/**
 * Matches the control characters and bidirectional overrides that `JSON.stringify` does not escape.
 */
const TERMINAL_CONTROL_CHARACTERS = /[\u007f-\u009f\u202a-\u202e\u2066-\u2069]/gu;

/**
 * Makes untrusted text safe to print on one line. Otherwise a node with a line break in its name
 * could forge lines of output about other nodes.
 */
export function lineText(text: string): string {
  return printable(text).replace(/[\t\n]/gu, '\ufffd');
}

/** How a cell of a table looks on a terminal. */
export type CellStyle = 'good' | 'bad' | 'warning' | 'quiet';

export type Cell = string | { readonly text: string; readonly style: CellStyle };

/**
 * Formats a table whose first row is the header. Each column is as wide as its longest cell, and
 * numeric columns are right-aligned.
 *
 * @param paint colors a cell; by default cells are plain
 */
export function tableLines(
  rows: readonly (readonly Cell[])[],
  paint: (text: string, style: CellStyle) => string = (text) => text,
): string[] {
  const cellTexts = rows.map((row) => row.map((cell) => lineText(typeof cell === 'string' ? cell : cell.text)));
  const [head = []] = cellTexts;
  const columnWidths = head.map((_, column) =>
    cellTexts.reduce((widest, row) => Math.max(widest, Math.min(MAX_COLUMN_WIDTH, row[column]?.length ?? 0)), 0),
  );
  const isNumeric = head.map((_, column) =>
    cellTexts.slice(1).every((row) => /^(?:(?:(?:>= )?[\d.,]*|\?)(?: (?:ms|s|%|of \d+))?|-)$/u.test(row[column] ?? '')),
  );
  return cellTexts.map((row, index) =>
    row
      .map((text, column) => {
        const cell = rows[index]?.[column];
        const width = column === row.length - 1 && !isNumeric[column] ? 0 : (columnWidths[column] as number);
        const padding = ' '.repeat(Math.max(0, width - text.length));
        const style = index === 0 ? 'quiet' : typeof cell === 'object' ? cell.style : undefined;
        const styledText = style === undefined ? text : paint(text, style);
        return isNumeric[column] ? padding + styledText : styledText + padding;
      })
      .join('   ')
      .trimEnd(),
  );
}

/**
 * The maximum width of a column. A longer cell shifts the rest of its own row, and does not widen
 * the other rows.
 */
const MAX_COLUMN_WIDTH = 256;

/** Colors text for standard output, if that is a terminal. */
export function paintForOutput(text: string, style: CellStyle): string {
  return wantsColor(process.stdout, process.env) ? styleText(STYLE_COLORS[style], text) : text;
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

const STYLE_COLORS = { good: 'green', bad: 'red', warning: 'yellow', quiet: 'dim' } as const;
