import { crc32 } from 'node:zlib';
import { hashPrompt, type Prompt } from '../../../cluster/pool/routing/sent-prompts.ts';
import { isObject, type JsonObject, parseJson } from '../relay/openai-error.ts';
import type { ModelBody } from './model-body.ts';

/** Which members of a body are its prompt, in the order in which a server reads them. */
export interface PromptFormat {
  /** Those before the conversation, such as the tools. */
  readonly context: readonly string[];
  /** The conversation, as a list of messages or a text. The first member that is there counts. */
  readonly conversation: readonly string[];
  /** Whether a message without the role `assistant` is a part of an answer all the same. */
  isAnswer?(message: JsonObject): boolean;
}

/**
 * Hashes the prompt whose conversation is in `member`. Its key is the last message before the first
 * answer.
 */
export function readPrompt(
  { body, value }: NonNullable<ModelBody['json']>,
  member: string,
  format: PromptFormat,
): Prompt {
  const context = format.context.flatMap((name) => body.items(name)).map(withoutCacheControl);
  const messages: readonly unknown[] = Array.isArray(value[member]) ? value[member] : [];
  // A text, or a list of token ids.
  if (!isObject(messages[0]))
    return { ...hashPrompt([...context, body.opening(member) as Buffer], [], crc32), minCacheLength: MIN_CACHE_BYTES };
  const items = body.items(member).map(withoutCacheControl);
  const ends = [context.reduce((sum, { length }) => sum + length, 0)];
  for (const { length } of items) ends.push((ends.at(-1) as number) + length);
  const prompt = hashPrompt([...context, ...items], [...new Set(ends.slice(-TAIL_MESSAGES))].filter(Boolean), crc32);
  const answers = messages
    .slice(0, items.length)
    .map((each) => isObject(each) && (each.role === 'assistant' || format.isAnswer?.(each)));
  const isQuestion = (_: unknown, at: number): boolean =>
    !answers[at] && answers[at + 1] === true && (messages[at] as JsonObject)?.role !== 'system';
  const [first, last] = [answers.findIndex(isQuestion), answers.findLastIndex(isQuestion)];
  // Clients change a question once it is not the last: they take their search results out of it,
  // for example.
  const [start = 0, end = 0] = last < 0 ? [] : ends.slice(last);
  const earlierLength = first === last ? (start + end) / 2 : start;
  const minCacheLength = last < 0 ? MIN_CACHE_BYTES : 0;
  return {
    ...prompt,
    earlierLength,
    minCacheLength,
    key: crc32(textOf(items.at(first) as Buffer)),
    keyEnd: ends[first + 1] as number,
  };
}

/** Clients move this mark to their newest messages with each turn. */
function withoutCacheControl(item: Buffer): Buffer {
  return item.includes('cache_control"')
    ? Buffer.from(item.toString('latin1').replace(CACHE_CONTROL, ''), 'latin1')
    : item;
}

/** The same for a `content` that is a string, and for a list with that text. */
function textOf(item: Buffer): string | Buffer {
  const message = item.length < MAX_PARSED_BYTES ? parseJson(item.toString()) : undefined;
  return isObject(message)
    ? JSON.stringify([message.content].flat().map((part) => (isObject(part) ? (part.text ?? part) : part)))
    : item;
}

const CACHE_CONTROL = /,\s{0,80}"cache_control": ?\{[^{}]*\}|"cache_control": ?\{[^{}]*\},\s*/gu;
/**
 * New conversations begin alike, with a role and some usual words. Such a match saves no time, and
 * would draw all of them to one server.
 */
const MIN_CACHE_BYTES = 1_024;
const TAIL_MESSAGES = 48;
const MAX_PARSED_BYTES = 65_536;
