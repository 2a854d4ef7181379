// Binds filter functions to the async context in which the application has passed them. A filter
// runs again after each change of the workers, by whichever call or timer first needs its result.
// The function itself is not wrapped, because its identity is the key of the cached result.
import { AsyncResource } from 'node:async_hooks';
import { parseTagFilter, type TagFilter, type TagFilterInput } from '../routing/tag-filter.ts';

/**
 * Binds a filter function to the current async context. Returns a function that restores this
 * binding before a call, because another request may have passed the same filter meanwhile.
 */
export function bindFilter(input: TagFilterInput | undefined): (() => void) | undefined {
  if (typeof input !== 'function') return undefined;
  const asyncScope = new AsyncResource('RpcFilter');
  const bind = (): void => void SCOPES_BY_FILTER.set(input, asyncScope);
  bind();
  return bind;
}

/**
 * Like `parseTagFilter`, but a function runs in the context of its latest binding.
 * @throws RpcError `INVALID_ARGUMENT`
 */
export function parseBoundFilter(input: TagFilterInput, name?: string): TagFilter {
  const filter = parseTagFilter(input, name);
  if (typeof input !== 'function') return filter;
  return {
    description: filter.description,
    matches: (tags) =>
      SCOPES_BY_FILTER.get(input)?.runInAsyncScope(filter.matches, filter, tags) ?? filter.matches(tags),
  };
}

const SCOPES_BY_FILTER = new WeakMap<object, AsyncResource>();
