import { type ByteReader, MalformedBytesError } from '../util/byte-reader.ts';

/**
 * Limits how far strangers can make a schema of zod grow. If a function makes it anew for each level, zod keeps every part that a value has ever reached, and each
 * request can take another path.
 *
 * zod 4.6 shows each new part to a global hook. Parts count when one of them first runs in the stranger's parse, so those that a transformation makes for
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

  /** Runs the parse of the value that `reader` has read. @throws MalformedBytesError if it needs a new part, and there are too many */
  limit<T>(parse: () => T, reader: ByteReader): T {
    const most = MOST_PARTS * reader.budgetScale;
    const config = (globalThis as ZodGlobals).__zod_globalConfig ?? {};
    const { postProcessor } = config;
    this.#newParts = 0;
    // It must not throw: that would break a `lazy` for good.
    config.postProcessor = (part) => {
      postProcessor?.(part);
      if (part._zod.run === undefined) return;
      this.#newParts++;
      this.#watchFirstRun(part._zod, part._zod.run, most);
    };
    try {
      return parse();
    } finally {
      config.postProcessor = postProcessor;
    }
  }

  #watchFirstRun(internals: Part['_zod'], run: Run, most: number): void {
    const first: Run = (payload, context) => {
      const isOwn = this.#isOwnParse(context);
      if (isOwn) this.#keptParts += this.#newParts;
      this.#newParts = 0;
      if (isOwn && this.#keptParts > most) throw tooManyParts(most);
      if (internals.run === first) internals.run = run;
      return run(payload, context);
    };
    internals.run = first;
  }
}

function tooManyParts(most: number): MalformedBytesError {
  const advice =
    'if a function makes it anew for each level, define it once; otherwise use a client certificate, or raise maxMessageBytes at the server';
  return new MalformedBytesError(`its schema has grown by over ${most} parts; ${advice}`);
}

/** About 50 MB. A finite schema also grows, if its types are defined inside `lazy`: this is room for 500 with 30 optional fields each. */
const MOST_PARTS = 32_000;

interface ZodGlobals {
  readonly __zod_globalConfig?: { postProcessor?: ((part: Part) => void) | undefined };
}

/** Checks and errors are parts too, but do not run. */
interface Part {
  readonly _zod: { run?: Run };
}

type Run = (payload: unknown, context: unknown) => unknown;
