import type { Clock } from '../ports/environment.ts';
import { type ByteReader, MalformedBytesError } from '../util/byte-reader.ts';
import { contentsOf } from './result-memory.ts';
import { describe } from './schema-layout.ts';
import { hasPart, type SchemaPart, watchRecursion } from './schema-parts.ts';
import { countsSegments, mayParseJson } from './slow-text.ts';
import { watchReads } from './watched-reads.ts';
import { ZodGrowth } from './zod-growth.ts';
import { resetZodMemo } from './zod-memo.ts';

/** A schema of any library that follows [Standard Schema](https://standardschema.dev), such as zod, valibot and arktype. */
export interface StandardSchema<TInput = unknown, TOutput = TInput> {
  readonly '~standard': {
    readonly version: 1;
    readonly validate: (value: unknown) => Result<TOutput> | Promise<Result<TOutput>>;
    /** For TypeScript only: what the schema takes and what it returns. */
    readonly types?: { readonly input: TInput; readonly output: TOutput } | undefined;
  };
}

type Result<T> = { readonly value: T; readonly issues?: undefined } | { readonly issues: readonly Issue[] };

interface Issue {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
}

export type Outcome = Result<unknown> | Promise<Result<unknown>>;

/**
 * Applies a schema to received values, in limited time. The budget of a message cannot tell what a schema makes of it: an empty object is one byte and causes an
 * issue for each field that it lacks, and a recursive union can take twice as long with each level of nesting.
 *
 * Standard Schema has no way to stop a library. But zod and valibot keep reading their options while they work, so those are getters that watch the time.
 */
export class Validator {
  readonly schema: StandardSchema;
  /** Whether it counts words or graphemes in text of any length. */
  readonly countsSegments: boolean;
  readonly #clock: Pick<Clock, 'now'>;
  readonly #run: Run;
  #described: { readonly json: unknown } | undefined;
  #mayParseJson: boolean | undefined;
  #mayNormalize: boolean | undefined;
  readonly #formats: Record<string, boolean> = {};
  #reportsSteps: boolean | undefined;

  constructor(schema: StandardSchema, clock: Pick<Clock, 'now'>) {
    this.schema = schema;
    this.countsSegments = '~run' in schema && countsSegments(schema);
    this.#clock = clock;
    this.#run = runOf(schema);
  }

  /** What it takes, as JSON Schema; undefined if its library cannot say. */
  get inputJson(): unknown {
    this.#described ??= { json: describe(this.schema, 'input') };
    return this.#described.json;
  }

  /** Found out late, because a recursive schema may not be complete when its service is defined. */
  get mayParseJson(): boolean {
    this.#mayParseJson ??= mayParseJson(this.schema, vendorOf(this.schema));
    return this.#mayParseJson;
  }

  /** What may parse JSON runs code of the application, which may normalize text too. zod's `normalize` is an `overwrite`. */
  get mayNormalize(): boolean {
    this.#mayNormalize ??=
      this.mayParseJson || hasPart(this.schema, ({ type, check }) => type === 'normalize' || check === 'overwrite') === true;
    return this.#mayNormalize;
  }

  hasFormat(name: string): boolean {
    this.#formats[name] ??= hasPart(this.schema, ({ format }) => format === name) === true;
    return this.#formats[name];
  }

  /** `reader` has read the value, and is charged for this too. @throws SlowSchemaError */
  validate(value: unknown, reader: ByteReader): Outcome {
    const watch = new Stopwatch(this.#clock, reader);
    let result: Outcome;
    try {
      this.#reportsSteps ??= watchRecursion(this.schema);
      watch.timesReads = reader.isRestricted && !this.#reportsSteps;
      result = this.#run(value, { watch, reader, isRisky: reader.isRestricted && reader.timeTaken > SMALL_VALUE_NS });
    } catch (error) {
      if (error instanceof MalformedBytesError) throw error;
      // The application's own check threw, and its text is not meant for the peer.
      result = UNEXPLAINED;
    } finally {
      watch.stopTimingReads?.();
    }
    if (watch.isOver) throw watch.error();
    if ('issues' in result) reader.timeTaken += (result.issues?.length ?? 0) * ISSUE_NS;
    return result;
  }
}

/** A schema took too long with a value. */
export class SlowSchemaError extends MalformedBytesError {}

/** About 200 values. */
export const SMALL_VALUE_NS = 130_000;
const ISSUE_NS = 4_000;
const UNEXPLAINED = { issues: [{ message: 'does not match its schema; validate it at the caller to see why' }] };

type Run = (value: unknown, limits: Limits) => Outcome;

interface Limits {
  readonly watch: Stopwatch;
  readonly reader: ByteReader;
  /** The value is a large one from a stranger, so one issue is enough. */
  readonly isRisky: boolean;
}

export function vendorOf(schema: StandardSchema): string | undefined {
  return (schema['~standard'] as { readonly vendor?: string }).vendor;
}

function runOf(schema: StandardSchema): Run {
  const standard = schema['~standard'];
  const vendor = vendorOf(schema);
  if (vendor === 'zod' && '_zod' in schema) return zodRun(schema as unknown as ZodSchema);
  if (vendor === 'valibot' && '~run' in schema)
    return (value, { watch }) => (schema as unknown as ValibotSchema)['~run']({ value: watch.track(value) }, valibotConfig(watch));
  if (vendor === 'arktype' && 'allows' in schema) return arktypeRun(schema as unknown as ArktypeSchema);
  return (value) => standard.validate(value);
}

/** `safeParse` copies its options, which loses getters. So it is called on a clone, which only passes the work on. */
function zodRun(schema: ZodSchema): Run {
  const front = schema.clone();
  let context: ZodContext | undefined;
  let isAsync: boolean | undefined;
  const growth = new ZodGrowth((other) => other instanceof ZodContext && other.watch?.timesReads === true);
  front._zod.run = (payload, limits: Limits) => {
    context = new ZodContext(limits);
    const result = schema._zod.run(payload, context);
    // zod goes on after checks such as `min`, and most of their cost is the messages, which it makes later.
    if ('issues' in result && (limits.isRisky || result.issues.length > MOST_MESSAGES)) keepFirst(result.issues);
    return result;
  };
  return (value, limits) => {
    isAsync ??= hasPart(schema, isAsyncPart) === true;
    if (isAsync) return Promise.resolve(UNEXPLAINED);
    try {
      const parse = (): ReturnType<ZodSchema['safeParse']> => front.safeParse(limits.watch.track(value), limits);
      const { error, data } = limits.watch.timesReads ? growth.limit(parse, limits.reader) : parse();
      return error ?? { value: data };
    } catch (error) {
      if (error instanceof Error && error.message.includes('parseAsync')) return Promise.resolve(UNEXPLAINED);
      throw error;
    } finally {
      // A transformation may have caught the exception of a parse of its own.
      resetZodMemo();
      if (context !== undefined) context.watch = undefined;
    }
  };
}

const MOST_MESSAGES = 100;

/** zod would call it and drop its promise, which ends the process if it rejects. */
function isAsyncPart({ transform, fn }: SchemaPart): boolean {
  return Object.prototype.toString.call(transform ?? fn) === '[object AsyncFunction]';
}

/** Before version 4.5, zod turns all issues into text at once, with those inside a union and the whole key of each. */
function keepFirst(issues: ZodIssue[]): void {
  const [first] = issues.splice(0, issues.length);
  if (first === undefined) return;
  const path = first.path?.map((key) => (typeof key === 'string' ? key.slice(0, MOST_KEY_LENGTH) : key));
  issues.push({ ...first, ...(path && { path }), ...(first.errors && { errors: [] }), ...(first.issues && { issues: [] }) });
}

const MOST_KEY_LENGTH = 256;

interface ZodIssue {
  readonly path?: readonly PropertyKey[];
  readonly errors?: readonly unknown[];
  readonly issues?: readonly unknown[];
}

interface ZodSchema {
  readonly _zod: { run(payload: object, context: Limits | ZodContext): { readonly issues: ZodIssue[] } | Promise<unknown> };
  clone(): ZodSchema;
  safeParse(value: unknown, options: Limits): { readonly data?: unknown; readonly error?: { readonly issues: readonly Issue[] } };
}

class ZodContext {
  /** Only during the parse: each part of a recursive schema keeps its latest context, and the stopwatch has the whole message. */
  watch: Stopwatch | undefined;
  readonly abortEarly: boolean;

  constructor({ watch, isRisky }: Limits) {
    this.watch = watch;
    this.abortEarly = isRisky;
  }

  /** Read for each object. */
  get async(): boolean {
    this.watch?.step();
    return false;
  }

  /** Read for each value that has a check, a default or a transformation. */
  get direction(): undefined {
    return this.watch?.step();
  }
}

interface ValibotSchema {
  '~run'(input: { value: unknown }, config: object): Outcome;
}

/** `abortEarly` is read for each issue, also in the members of a union that do not match. It is an own property, because `v.message` copies the options. */
function valibotConfig(watch: Stopwatch): object {
  return {
    watch,
    get abortEarly() {
      watch.step();
      return true;
    },
  };
}

/** arktype is fast, except when it explains what is wrong. `allows` explains nothing, but does not see what transformations return. */
function arktypeRun(schema: ArktypeSchema): Run {
  let front: StandardSchema | undefined;
  return (value, { isRisky }) => {
    if (!isRisky) return schema['~standard'].validate(value);
    if (!schema.allows(value)) return UNEXPLAINED;
    front ??= schema.$?.type('unknown').pipe(stoppingAtMistakes(), schema) ?? schema;
    return front['~standard'].validate(value);
  };
}

/** A first step for a schema, which makes the traversal throw once it has found a mistake. It needs a class, because a recursive schema makes further ones. */
function stoppingAtMistakes(): ArktypeStep {
  let prototype: object | undefined;
  return (value, traversal) => {
    prototype ??= class extends (traversal.constructor as typeof ArktypeTraversal) {
      override get failFast(): boolean {
        stopIfFailed(this);
        return true;
      }

      override error(input: unknown): unknown {
        stopIfFailed(this);
        return super.error(input);
      }
    }.prototype;
    Object.setPrototypeOf(traversal, prototype);
    return value;
  };
}

function stopIfFailed(traversal: ArktypeTraversal): void {
  if (traversal.currentBranch === undefined && traversal.hasError()) throw new RangeError('the value has a mistake');
}

type ArktypeStep = (value: unknown, traversal: ArktypeTraversal) => unknown;

interface ArktypeSchema extends StandardSchema {
  readonly $?: { type(definition: 'unknown'): { pipe(step: ArktypeStep, next: ArktypeSchema): StandardSchema } };
  allows(value: unknown): boolean;
}

declare class ArktypeTraversal {
  /** The member of a union that is being tried. */
  readonly currentBranch: object | undefined;
  get failFast(): boolean;
  hasError(): boolean;
  error(input: unknown): unknown;
}

/**
 * Times a schema's work on one value. The longest lap does not count: the process may have been paused, or collecting garbage.
 *
 * When time is up it empties the value, so that the library soon has nothing left to do. Throwing is the last resort: see {@link resetZodMemo}.
 */
class Stopwatch {
  isOver = false;
  /** For a stranger's value and a schema that may never call `step`. It makes the check several times slower. */
  timesReads = false;
  stopTimingReads: (() => void) | undefined;
  readonly #clock: Pick<Clock, 'now'>;
  readonly #reader: ByteReader;
  /** Those of the value as it was received. A schema may add objects of the application to it. */
  readonly #containers: object[] = [];
  #steps = 0;
  #lateLaps = 0;
  #startedAt = 0;
  #lapAt = 0;
  #longestMs = 0;

  constructor(clock: Pick<Clock, 'now'>, reader: ByteReader) {
    this.#clock = clock;
    this.#reader = reader;
  }

  /** Returns the value, which is emptied when time is up. Call it before the schema sees the value. @throws MalformedBytesError */
  track(value: unknown): unknown {
    if (typeof value === 'object' && value !== null) this.#findContainers(value);
    if (this.timesReads) this.stopTimingReads = watchReads(this.#containers, () => this.#skipToNextLap());
    return value;
  }

  /** @throws SlowSchemaError */
  step(): undefined {
    if (++this.#steps % LAP_STEPS === 0) this.#endLap();
  }

  error(): SlowSchemaError {
    return new SlowSchemaError(`its schema took more than ${Math.round(this.#limitMs)} ms to check it; ${this.#reader.advice}`);
  }

  get #limitMs(): number {
    return (this.#reader.isRestricted ? STRANGER_MS : OTHERS_MS) * this.#reader.budgetScale;
  }

  /** Leaves out small ones that contain no others: emptying them takes longer than checking them. */
  #findContainers(value: object): void {
    const contents = contentsOf(value);
    if (this.#reader.isRestricted) this.#reader.take(0, OBJECT_NS + contents.length * ITEM_NS);
    let isWorthEmptying = contents.length > LAP_STEPS;
    for (let i = 0; i < contents.length; i++) {
      const item = contents[i];
      if (typeof item !== 'object' || item === null) continue;
      isWorthEmptying = true;
      this.#findContainers(item);
    }
    if (isWorthEmptying) this.#containers.push(value);
  }

  /** Much work may follow a read. */
  #skipToNextLap(): void {
    this.#steps += LAP_STEPS - (this.#steps % LAP_STEPS);
    this.#endLap();
  }

  #endLap(): void {
    const now = this.#clock.now();
    if (this.#steps === LAP_STEPS) this.#startedAt = now;
    else this.#longestMs = Math.max(this.#longestMs, now - this.#lapAt);
    this.#lapAt = now;
    const takenMs = now - this.#startedAt - this.#longestMs;
    this.#reader.timeTaken = Math.max(this.#reader.timeTaken, takenMs * 1_000_000);
    if (takenMs <= this.#limitMs) return;
    // Then the schema works on a copy.
    if (this.isOver && ++this.#lateLaps > MAX_LATE_LAPS) throw this.error();
    if (!this.isOver) this.#containers.forEach(empty);
    this.isOver = true;
  }
}

/** Leaves it as it is if a schema has frozen it. */
function empty(container: object): void {
  if (Array.isArray(container)) Reflect.set(container, 'length', 0);
  else if (container instanceof Set || container instanceof Map) container.clear();
  else for (const key of Object.keys(container)) Reflect.deleteProperty(container, key);
}

const LAP_STEPS = 16;
const MAX_LATE_LAPS = 64;
/** What zod and valibot take for a valid object while their code is not optimized. Without it, a request within its budget could run out of time. */
const OBJECT_NS = 4_000;
const ITEM_NS = 250;
const STRANGER_MS = 15;
const OTHERS_MS = 2_000;
