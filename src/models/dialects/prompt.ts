import { isObject } from '../relay/openai-error.ts';
import type { ModelBody } from './model-body.ts';

/**
 * The part of a prompt with which the next turn will begin. Clients move `cache_control` to their newest messages, and put search results
 * into their newest question only.
 */
export function lastingPrompt({ body, value }: NonNullable<ModelBody['json']>, member: string): string {
  const messages = value[member];
  const isLaterTurn = Array.isArray(messages) && messages.slice(0, -1).some((each) => isObject(each) && each.role === 'assistant');
  const opening = body.opening(member) as Buffer;
  const length = opening.length - (isLaterTurn ? (body.items(member).at(-1)?.length ?? 0) : 0);
  return opening.toString('latin1', 0, Math.min(length, MAX_PREFIX_BYTES)).replace(CACHE_CONTROL, '');
}

const CACHE_CONTROL = /, ?"cache_control": ?\{[^{}]*\}|"cache_control": ?\{[^{}]*\}, ?/gu;
/** Twice as much as an affinity key depends on. */
const MAX_PREFIX_BYTES = 524_288;
