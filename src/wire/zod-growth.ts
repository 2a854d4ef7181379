import { MalformedBytesError } from '../util/byte-reader.ts';

/**
 * Limits how far strangers can make a schema of zod grow. If a function makes it anew for each level, zod keeps every part that a value has ever reached, and each
 * request can take another path.
 *
 * zod 4.6 shows each new part to a global hook. A part counts once it runs in the stranger's parse, so the schemas that a transformation makes for
 * its own use do not.
 */
export class ZodGrowth {
  readonly #isOwnParse: (context: unknown) => boolean;
  #keptParts = 0;
  /** Made since a new part last ran. */
  #newParts = 0;

  constructor(isOwnParse: (context: unknown) => boolean) {
    this.#isOwnParse = isOwnParse;
  }

  /** Runs the parse of a stranger's value. @throws MalformedBytesError if it needs a new part, and there are too many */
  limit<T>(parse: () => T): T {
    const config = (globalThis as ZodGlobals).__zod_globalConfig ?? {};
    const { postProcessor } = config;
    this.#newParts = 0;
    config.postProcessor = (part) => {
      postProcessor?.(part);
      this.#newParts++;
      this.#guardFirstRun(part._zod);
    };
    try {
      return parse();
    } finally {
      config.postProcessor = postProcessor;
    }
  }

  #guardFirstRun(internals: Part['_zod']): void {
    const { run } = internals;
    if (run === undefined) return;
    const guard: typeof run = (payload, context) => {
      const count = this.#newParts;
      this.#newParts = 0;
      if (this.#isOwnParse(context)) this.#keep(count);
      if (internals.run === guard) internals.run = run;
      return run(payload, context);
    };
    internals.run = guard;
  }

  #keep(count: number): void {
    this.#keptParts += count;
    if (this.#keptParts <= MOST_PARTS) return;
    throw new MalformedBytesError(
      `its schema has grown by over ${MOST_PARTS} parts, because a function makes it anew for each level; define it once, and let it refer to itself`,
    );
  }
}

const MOST_PARTS = 10_000;

interface ZodGlobals {
  readonly __zod_globalConfig?: { postProcessor?: ((part: Part) => void) | undefined };
}

/** Checks and errors are parts too, but do not run. */
interface Part {
  readonly _zod: { run?: (payload: unknown, context: unknown) => unknown };
}
