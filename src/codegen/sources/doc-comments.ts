import type { Comment } from 'oxc-parser';
import { partitionPoint } from '../../base/util/lists.ts';
import type { Declaration, DefinitionFile, Spanned } from './definition-files.ts';

/** The content of a doc comment, without its delimiters and leading asterisks. */
export interface DocComment {
  /** The text, tags included. */
  readonly lines: readonly string[];
  readonly tags: readonly DocTag[];
}

/** One `@name text` of a doc comment. */
export interface DocTag extends Spanned {
  readonly name: string;
  /** The text after the tag's name, up to the next tag or the end of the line. */
  readonly text: string;
  readonly commentStart: number;
  /** Whether the tag is in a `//` comment, where tags have no effect. */
  readonly isInLineComment: boolean;
}

/**
 * Returns the doc comment that precedes `offset`, with only white space and other comments in
 * between. If there is no such comment, the result is empty.
 */
export function docCommentBefore(file: DefinitionFile, offset: number): DocComment {
  const docComment = commentsBefore(file, offset).find(
    (comment) => isDocComment(comment) && !isTrailingComment(file, comment),
  );
  return docComment === undefined
    ? { lines: [], tags: [] }
    : { lines: linesOf(docComment.value.slice(1)), tags: tagsOf(file, docComment) };
}

/**
 * Returns the misplaced tags inside and before a declaration. A tag is in place if it is attached
 * to the declaration, a property or a method. Examples of misplaced tags are a tag on a parameter,
 * and a tag in the first of two consecutive doc comments.
 */
export function strayTags({ file, node, statementStart }: Declaration): readonly DocTag[] {
  const usedTagOffsets = new Set(
    [statementStart, ...memberStarts(node)].flatMap((at) => docCommentBefore(file, at).tags.map(({ start }) => start)),
  );
  const firstCommentStart = commentsBefore(file, statementStart).at(-1)?.start ?? statementStart;
  return file.comments
    .slice(countUpTo(file.comments, firstCommentStart), countUpTo(file.comments, node.end))
    .filter((comment) => isDocComment(comment) || beginsWithTag(comment))
    .flatMap((comment) => tagsOf(file, comment))
    .filter(({ start }) => !usedTagOffsets.has(start));
}

function memberStarts(root: object): readonly number[] {
  const startOffsets: number[] = [];
  const nodes = [root];
  for (const node of nodes) {
    const { type, start } = node as { readonly type?: string; readonly start: number };
    if (type === 'TSPropertySignature' || type === 'TSMethodSignature') startOffsets.push(start);
    for (const part of Object.values(node)) if (typeof part === 'object' && part !== null) nodes.push(part);
  }
  return startOffsets;
}

/** Returns the run of consecutive comments that directly precedes `offset`, the nearest first. */
function commentsBefore({ source: { text }, comments }: DefinitionFile, offset: number): readonly Comment[] {
  const adjacentComments: Comment[] = [];
  for (let index = countUpTo(comments, offset) - 1; index >= 0; index--) {
    const comment = comments[index] as Comment;
    if (text.slice(comment.end, adjacentComments.at(-1)?.start ?? offset).trim() !== '') break;
    adjacentComments.push(comment);
  }
  return adjacentComments;
}

/**
 * Returns how many comments end at or before an offset. It uses binary search, because a
 * declaration file can have tens of thousands of comments.
 */
function countUpTo(comments: readonly Comment[], offset: number): number {
  return partitionPoint(comments, ({ end }) => end <= offset);
}

/**
 * Whether a comment follows a property or method at the end of a line. Such a comment describes
 * that member, and must not be attached to the member on the next line.
 */
function isTrailingComment({ source: { text } }: DefinitionFile, { start, end }: Comment): boolean {
  const textBeforeComment = text.slice(text.lastIndexOf('\n', start) + 1, start).trim();
  return (
    textBeforeComment !== '' &&
    !/(\{|\*\/)$/u.test(textBeforeComment) &&
    /^[ \t]*[\r\n]/u.test(text.slice(end, end + 200))
  );
}

function isDocComment({ type, value }: Comment): boolean {
  return type === 'Block' && value.startsWith('*');
}

/**
 * Whether an ordinary comment begins with a tag, which suggests that its author meant a doc
 * comment.
 */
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
  return [
    ...source.text.slice(comment.start, isInLineComment ? comment.end : comment.end - 2).matchAll(DOC_TAG_PATTERN),
  ].map((match) => {
    const tagStart = comment.start + match.index;
    const { name = 'pattern', pattern, text = '' } = match.groups as Readonly<Record<string, string | undefined>>;
    return {
      name,
      text: (pattern ?? text).trim(),
      commentStart: comment.start,
      isInLineComment,
      start: tagStart,
      end: tagStart + match[0].trimEnd().length,
    };
  });
}

/**
 * Matches a doc tag and its text, up to the next tag or the end of the line. An `@` in backticks or
 * in a scoped package name is not a tag. The text of `@pattern` may itself contain `@`, so it ends
 * only at the end of the line or at a tag that follows white space.
 */
export const DOC_TAG_PATTERN: RegExp =
  /(?<![\w@{]|\W`(?=[^`\n]*`))@(?:pattern\b(?<pattern>(?:(?!\s@[A-Za-z]+\b)[^\n\r])*)|(?![\w-]+\/)(?<name>[A-Za-z]\w*)(?<text>[^@\n\r]*))/gu;
