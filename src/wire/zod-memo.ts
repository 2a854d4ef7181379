/**
 * zod 4.6 has one private stack for the unfinished results of all recursive schemas, and does not unwind it when something throws. A stranger can cause that at
 * will, and each time a whole request would stay in memory. Call this after a parse, outside any other.
 */
export function resetZodMemo(): void {
  const memo = (globalThis as ZodGlobals).__zod_globalConfig?.memoizer;
  if (memo === undefined) return;
  try {
    // Also ends a step that the exception has interrupted.
    memo.alloc({}, { value: {} }, {});
    if (!STACKS.has(memo)) STACKS.set(memo, findStack(memo));
    const stack = STACKS.get(memo);
    if (stack?.length) stack.length = 0;
  } catch {
    // Another version of zod, or `Array.prototype` is frozen.
    STACKS.set(memo, undefined);
  }
}

const STACKS = new WeakMap<ZodMemo, unknown[] | undefined>();

/** Parses with a minimal recursive schema, and watches where the memo puts its result. Runs once in a process. */
function findStack(memo: ZodMemo): unknown[] | undefined {
  const result = {};
  let stack: unknown[] | undefined;
  const parse = (payload: object): object => {
    const { push } = Array.prototype;
    Array.prototype.push = function (this: unknown[], ...items: { readonly value?: unknown }[]) {
      if (items[0]?.value === result) stack = this;
      return push.apply(this, items);
    };
    try {
      memo.alloc(schema, payload, result);
    } finally {
      Array.prototype.push = push;
    }
    return payload;
  };
  const schema: Container = { _zod: { def: { type: 'array' }, parse, deferred: [] } };
  schema._zod.def.element = schema;
  memo.attach(schema);
  for (const finish of schema._zod.deferred) finish();
  schema._zod.parse({ value: [], issues: [] }, {});
  return stack;
}

interface ZodGlobals {
  readonly __zod_globalConfig?: { readonly memoizer?: ZodMemo };
}

interface ZodMemo {
  attach(schema: Container): void;
  alloc(schema: object, payload: object, result: object): object;
}

interface Container {
  readonly _zod: {
    readonly def: { readonly type: 'array'; element?: Container };
    readonly deferred: (() => void)[];
    parse(payload: object, context: object): object;
  };
}
