// Makes a route's change to `request` fail if it could have no effect. For a method of
// `defineService`, a route's callbacks see the output of the schema, but the call sends the
// schema's input. So after `request.owner = tenant`, the handler would still get the client's
// `owner`.
import { isRecord, setEntry } from '../../rpc/wire/values/containers.ts';

type Container = Record<string, unknown> | unknown[];

/**
 * Returns a copy in which the arrays and plain objects are frozen at every depth. Any other object
 * is shared with the original. The original is not frozen, because a schema's transformation or
 * default may return an object that the application also uses elsewhere. It may contain cycles.
 */
export function frozenCopy(request: unknown): unknown {
  const copies = new Map<Container, Container>();
  const copyOf = (value: unknown): unknown => {
    if (!Array.isArray(value) && !isRecord(value)) return value;
    const original = value as Container;
    const copy = copies.get(original) ?? emptyLike(original);
    copies.set(original, copy);
    return copy;
  };
  const root = copyOf(request);
  // The loop also visits the entries that it adds itself. Objects are filled key by key, because
  // Node.js 20 takes twice as long to freeze an object that a spread has created.
  for (const [original, copy] of copies) {
    if (Array.isArray(original)) {
      for (const item of original) (copy as unknown[]).push(copyOf(item));
    } else {
      for (const key of Object.keys(original)) setEntry(copy as Record<string, unknown>, key, copyOf(original[key]));
    }
    Object.freeze(copy);
  }
  return root;
}

function emptyLike(container: Container): Container {
  return Array.isArray(container) ? [] : Object.create(Object.getPrototypeOf(container));
}

/**
 * Adds advice to the error that JavaScript throws for a change to a frozen object, which says
 * neither why the object is frozen nor what to do. Returns any other error unchanged.
 */
export function withFrozenRequestAdvice(thrown: unknown, request: unknown): unknown {
  const isRequestFrozen = typeof request === 'object' && Object.isFrozen(request);
  const isRefusedChange = thrown instanceof TypeError && FROZEN_OBJECT_MESSAGE.test(thrown.message);
  return isRequestFrozen && isRefusedChange ? new TypeError(FROZEN_REQUEST_ADVICE, { cause: thrown }) : thrown;
}

const FROZEN_OBJECT_MESSAGE = /^Cannot (?:assign to read only|add|delete) property/u;

const FROZEN_REQUEST_ADVICE =
  "A route's function has tried to change a frozen object. Its request is frozen, because a change would not reach the handler: read context.tenant or context.user in the handler, or pass metadata. Copy a list before you sort it";
