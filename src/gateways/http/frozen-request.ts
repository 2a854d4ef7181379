// Makes a route's change to `request` fail if it could have no effect. For a method of
// `defineService`, a route's callbacks see the output of the schema, but the call sends the schema's
// input. So after `request.owner = tenant`, the handler would still get the client's `owner`.
import { toObject } from '../../rpc/wire/dynamic/json-scalars.ts';
import { isRecord } from '../../rpc/wire/values/containers.ts';

type Container = Record<string, unknown> | unknown[];

/**
 * Returns a copy in which the arrays and plain objects are frozen at every depth. Any other object
 * is shared with the original. The original is not frozen, because a schema's transformation or
 * default may return an object that the application also uses elsewhere. It may contain cycles.
 */
export function frozenCopy(request: unknown): unknown {
  const copies = new Map<unknown, Container>();
  const copyOf = (value: unknown): unknown => {
    if (!Array.isArray(value) && !isRecord(value)) return value;
    const copy = copies.get(value) ?? shallowCopy(value as Container);
    copies.set(value, copy);
    return copy;
  };
  const root = copyOf(request);
  // The loop also visits the copies that it adds itself.
  for (const copy of copies.values()) {
    const parts = copy as Record<string | number, unknown>;
    for (const key of Array.isArray(copy) ? copy.keys() : Object.keys(copy)) {
      const part = parts[key];
      if (typeof part === 'object') parts[key] = copyOf(part);
    }
    Object.freeze(copy);
  }
  return root;
}

function shallowCopy(container: Container): Container {
  if (Array.isArray(container)) return container.slice();
  // `Object.keys` lists integer keys first. Spreading an object with such a key could make V8
  // allocate a long array for it, which `toObject` avoids.
  const hasIntegerKey = /^\d/u.test(Object.keys(container)[0] ?? '');
  const copy = hasIntegerKey ? toObject(Object.entries(container)) : { ...container };
  const prototype = Object.getPrototypeOf(container);
  return prototype === Object.prototype ? copy : Object.setPrototypeOf(copy, prototype);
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
