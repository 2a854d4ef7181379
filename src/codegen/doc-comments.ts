import type { Comment } from 'oxc-parser';
import type { Declaration, DefinitionFile, Spanned } from './definition-files.ts';

/** A doc comment, without its stars. */
export interface DocComment {
  /** The text, tags included. */
  readonly lines: readonly string[];
  readonly tags: readonly DocTag[];
}

/** One `@name text` of a doc comment. */
export interface DocTag extends Spanned {
  readonly name: string;
  /** What follows the name up to the next tag on the same line. */
  readonly text: string;
  readonly commentStart: number;
  /** Whether it stands in a `//` comment, where no tag has an effect. */
  readonly isInLineComment: boolean;
}

/**
 * The doc comment before `offset`, with at most other comments in between; empty if there is none.
 */
export function docCommentBefore(file: DefinitionFile, offset: number): DocComment {
  const doc = commentsBefore(file, offset).find((comment) => isDoc(comment) && !isTrailing(file, comment));
  return doc === undefined ? { lines: [], tags: [] } : { lines: linesOf(doc.value.slice(1)), tags: tagsOf(file, doc) };
}

/**
 * The tags in and before a declaration that belong to no declaration, property or method: on a
 * parameter, say, or before another doc comment.
 */
export function strayTags({ file, node, statementStart }: Declaration): readonly DocTag[] {
  const used = new Set(
    [statementStart, ...memberStarts(node)].flatMap((at) => docCommentBefore(file, at).tags.map(({ start }) => start)),
  );
  const first = commentsBefore(file, statementStart).at(-1)?.start ?? statementStart;
  return file.comments
    .slice(countUpTo(file.comments, first), countUpTo(file.comments, node.end))
    .filter((comment) => isDoc(comment) || beginsWithTag(comment))
    .flatMap((comment) => tagsOf(file, comment))
    .filter(({ start }) => !used.has(start));
}

function memberStarts(root: object): readonly number[] {
  const starts: number[] = [];
  const nodes = [root];
  for (const node of nodes) {
    const { type, start } = node as { readonly type?: string; readonly start: number };
    if (type === 'TSPropertySignature' || type === 'TSMethodSignature') starts.push(start);
    for (const part of Object.values(node)) if (typeof part === 'object' && part !== null) nodes.push(part);
  }
  return starts;
}

/** The comments with only white space between them and `offset`, the nearest first. */
function commentsBefore({ source: { text }, comments }: DefinitionFile, offset: number): readonly Comment[] {
  const run: Comment[] = [];
  for (let index = countUpTo(comments, offset) - 1; index >= 0; index--) {
    const comment = comments[index] as Comment;
    if (text.slice(comment.end, run.at(-1)?.start ?? offset).trim() !== '') break;
    run.push(comment);
  }
  return run;
}

/**
 * How many comments end at or before an offset, by binary search: a declaration file may have tens
 * of thousands.
 */
function countUpTo(comments: readonly Comment[], offset: number): number {
  let [low, high] = [0, comments.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if ((comments[middle] as Comment).end <= offset) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** Whether it ends a line that has a property or method: then it is not meant for the next one. */
function isTrailing({ source: { text } }: DefinitionFile, { start, end }: Comment): boolean {
  const line = text.slice(text.lastIndexOf('\n', start) + 1, start).trim();
  return line !== '' && !/(\{|\*\/)$/u.test(line) && /^[ \t]*[\r\n]/u.test(text.slice(end, end + 200));
}

function isDoc({ type, value }: Comment): boolean {
  return type === 'Block' && value.startsWith('*');
}

/** A comment that begins with a tag was meant as a doc comment. */
function beginsWithTag({ value }: Comment): boolean {
  return /^\/?\s*@/u.test(value);
}

function linesOf(value: string): string[] {
  const lines = value
    .split(/\r?\n/u)
    .map((line, index) => (index === 0 ? line.trim() : line.replace(/^\s*\* ?/u, '').trimEnd()));
  while (lines[0] === '') lines.shift();
  while (lines.at(-1) === '') lines.pop();
  return lines;
}

function tagsOf({ source }: DefinitionFile, comment: Comment): DocTag[] {
  const isInLineComment = comment.type === 'Line';
  return [...source.text.slice(comment.start, isInLineComment ? comment.end : comment.end - 2).matchAll(TAG)].map(
    (match) => {
      const start = comment.start + match.index;
      const { name = 'pattern', pattern, text = '' } = match.groups as Readonly<Record<string, string | undefined>>;
      return {
        name,
        text: (pattern ?? text).trim(),
        commentStart: comment.start,
        isInLineComment,
        start,
        end: start + match[0].trimEnd().length,
      };
    },
  );
}

/**
 * A tag and what follows it up to the next one, unless it is in backticks or names a package; a
 * pattern may have an `@` in it and ends with its line, or before a tag after white space.
 */
export const TAG: RegExp =
  /(?<![\w@{]|\W`(?=[^`\n]*`))@(?:pattern\b(?<pattern>(?:(?!\s@[A-Za-z]+\b)[^\n\r])*)|(?![\w-]+\/)(?<name>[A-Za-z]\w*)(?<text>[^@\n\r]*))/gu;
