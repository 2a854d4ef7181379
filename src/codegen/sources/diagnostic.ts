/** An error or a warning about a definition, with its location. */
export interface Diagnostic {
  /** Set for a warning, and absent for an error. A warning does not prevent code generation. */
  readonly severity?: 'warning';
  /** The path of the file, as it was given. */
  readonly file: string;
  /** The line number, starting at 1. Absent if the diagnostic concerns the whole file. */
  readonly line?: number;
  /** The column number, starting at 1 and counted in UTF-16 code units. */
  readonly column?: number;
  readonly message: string;
  /** A suggestion for how to fix the problem. */
  readonly hint?: string;
  /** The text of the source line that has the problem. */
  readonly sourceLine?: string;
  /** How many characters the problem covers, starting at `column`. */
  readonly length?: number;
}

/** How a diagnostic is shown: plain text, or with the colors of a terminal. */
export type DiagnosticStyle = 'plain' | 'color';

/**
 * Formats a diagnostic for display: `file:line:col: error: message`, then the source line with a
 * marker under it, and then the hint.
 *
 * @param shownFile how to name the file; by default its path
 * @param style `'color'` for a terminal; default `'plain'`
 */
export function formatDiagnostic(
  diagnostic: Diagnostic,
  shownFile: string = diagnostic.file,
  style: DiagnosticStyle = 'plain',
): string {
  const { severity = 'error', line, column, message, hint, sourceLine, length = 1 } = diagnostic;
  const colorize = (name: keyof typeof ANSI_STYLE_CODES, text: string): string =>
    style === 'color' ? `\u001b[${ANSI_STYLE_CODES[name][0]}m${text}\u001b[${ANSI_STYLE_CODES[name][1]}m` : text;
  const locationText = line === undefined ? shownFile : `${shownFile}:${line}:${column}`;
  const lines = [
    `${colorize('strong', printable(locationText))}: ${colorize(severity, severity)}: ${colorize('strong', printable(message))}`,
  ];
  if (line !== undefined && column !== undefined && sourceLine !== undefined) {
    const { text, marker } = codeFrame({ sourceLine, column, length });
    const lineNumberText = String(line);
    lines.push(`  ${colorize('quiet', `${lineNumberText} |`)} ${text}`);
    lines.push(`  ${colorize('quiet', `${' '.repeat(lineNumberText.length)} |`)} ${colorize(severity, marker)}`);
  }
  if (hint !== undefined) lines.push(`  ${colorize('hint', 'hint')}: ${printable(hint)}`);
  return lines.join('\n');
}

/** Select Graphic Rendition codes that turn a style on and off: ECMA-48, section 8.3.117. */
const ANSI_STYLE_CODES = {
  strong: [1, 22],
  error: [31, 39],
  warning: [33, 39],
  hint: [36, 39],
  quiet: [2, 22],
} as const;

/**
 * Returns the source line of a diagnostic, and a marker (`^^^`) to print under it. To align the
 * marker in a terminal, tabs are kept, wide characters count as two columns, and combining
 * characters count as none. A long line is shortened to the part around the error.
 */
export function codeFrame({
  sourceLine,
  column,
  length,
}: Required<Pick<Diagnostic, 'sourceLine' | 'column' | 'length'>>): {
  readonly text: string;
  readonly marker: string;
} {
  const startIndex = column - 1;
  const excerptStart =
    startIndex > MAX_LEADING_CHARS && sourceLine.length > MAX_EXCERPT_LENGTH ? startIndex - MAX_LEADING_CHARS : 0;
  const excerptEnd = Math.min(sourceLine.length, excerptStart + MAX_EXCERPT_LENGTH);
  const markerPadding = [...sourceLine.slice(excerptStart, startIndex)].map((character) =>
    character === '\t' ? '\t' : ' '.repeat(displayWidthOf(character)),
  );
  const markedText = sourceLine.slice(startIndex, Math.min(startIndex + Math.max(1, length), excerptEnd));
  return {
    text: `${excerptStart > 0 ? '…' : ''}${printable(sourceLine.slice(excerptStart, excerptEnd))}${excerptEnd < sourceLine.length ? '…' : ''}`,
    marker: `${excerptStart > 0 ? ' ' : ''}${markerPadding.join('')}${'^'.repeat(Math.max(1, displayWidthOf(markedText)))}`,
  };
}

/**
 * Replaces control characters with `�`, so that text from a file cannot send commands to the
 * terminal. Line feeds and tabs are kept.
 */
export function printable(text: string): string {
  return text.replace(/(?![\t\n])[\p{Cc}\u202a-\u202e\u2066-\u2069]/gu, '\ufffd');
}

function displayWidthOf(text: string): number {
  let width = 0;
  for (const character of text)
    width += ZERO_WIDTH_CHARACTER.test(character) ? 0 : WIDE_CHARACTER.test(character) ? 2 : 1;
  return width;
}

const MAX_EXCERPT_LENGTH = 140;
const MAX_LEADING_CHARS = 80;

const ZERO_WIDTH_CHARACTER = /\p{Mn}|\p{Me}|\p{Cf}/u;

/**
 * Matches characters that are two columns wide in a terminal: East Asian scripts, full-width forms
 * and emoji.
 */
const WIDE_CHARACTER =
  /[\u1100-\u115f\u2e80-\u303e\u3041-\u33ff\u3400-\u4dbf\u4e00-\u9fff\ua000-\ua4cf\uac00-\ud7a3\uf900-\ufaff\ufe30-\ufe4f\uff00-\uff60\uffe0-\uffe6\p{Emoji_Presentation}\u{20000}-\u{3fffd}]/u;

/** Collects the errors and warnings of a run, so that all are reported at once. */
export class Diagnostics {
  readonly #diagnosticsByKey = new Map<string, Diagnostic>();

  /** Whether there are no errors. Warnings do not count. */
  get isEmpty(): boolean {
    return this.sorted().length === 0;
  }

  /** Reports an error. The same message at the same location is reported only once. */
  report(range: SourceRange, message: string, hint: string): void {
    this.#add({ ...locationOf(range), message, hint });
  }

  /** Reports a warning, which does not prevent code generation. */
  warn(range: SourceRange, message: string, hint: string): void {
    this.#add({ severity: 'warning', ...locationOf(range), message, hint });
  }

  /** Reports a warning that concerns a whole file. */
  warnOfFile(file: string, message: string, hint: string): void {
    this.#add({ severity: 'warning', file, message, hint });
  }

  /** Reports an error that concerns a whole file. */
  reportFile(file: string, message: string, hint: string): void {
    this.#add({ file, message, hint });
  }

  /** Adds the errors and warnings of another collection. */
  addAll(other: Diagnostics): void {
    for (const diagnostic of other.#diagnosticsByKey.values()) this.#add(diagnostic);
  }

  /** Returns the errors, or the warnings if `severity` is set, sorted by file and position. */
  sorted(severity?: 'warning'): readonly Diagnostic[] {
    const compareStrings = (a: string, b: string): number => (a < b ? -1 : a > b ? 1 : 0);
    return [...this.#diagnosticsByKey.values()]
      .filter((diagnostic) => diagnostic.severity === severity)
      .sort(
        (a, b) => compareStrings(a.file, b.file) || (a.line ?? 0) - (b.line ?? 0) || (a.column ?? 0) - (b.column ?? 0),
      );
  }

  #add(diagnostic: Diagnostic): void {
    const { file, line, column, message } = diagnostic;
    const key = `${file}:${line}:${column}:${message}`;
    if (!this.#diagnosticsByKey.has(key)) this.#diagnosticsByKey.set(key, diagnostic);
  }
}

function locationOf({ file: { path, text }, start, end }: SourceRange): Omit<Diagnostic, 'message'> {
  const linesBefore = text.slice(0, start).split('\n');
  const column = (linesBefore.at(-1)?.length ?? 0) + 1;
  const [sourceLine = ''] = text.slice(start - column + 1).split(/\r?\n/u, 1);
  const markedLength = Math.max(1, Math.min(end - start, sourceLine.length - column + 1));
  return { file: path, line: linesBefore.length, column, sourceLine, length: markedLength };
}

/** The path and text of one file. */
export interface SourceFile {
  readonly path: string;
  readonly text: string;
}

/** The range of offsets in a file that a diagnostic points at. */
export interface SourceRange {
  readonly file: SourceFile;
  readonly start: number;
  readonly end: number;
}
