import type { LayoutLiteral } from '../type-layout/layout.ts';
import { type Expected, mismatch, outOfLimits, ValueMismatch } from './mismatch.ts';

interface FailureOptions {
  readonly path?: readonly (string | number)[];
  /** Default: `mismatch`. */
  readonly createError?: typeof outOfLimits | undefined;
}

/** A wrong part of a value, and the way to it. */
export class Failure {
  readonly value: unknown;
  readonly expected: Expected;
  readonly path: readonly (string | number)[];
  readonly #createError: typeof outOfLimits | undefined;

  constructor(value: unknown, expected: Expected, { path = [], createError }: FailureOptions = {}) {
    this.value = value;
    this.expected = expected;
    this.path = path;
    this.#createError = createError;
  }

  within(step: string | number): Failure {
    return new Failure(this.value, this.expected, { path: [step, ...this.path], createError: this.#createError });
  }

  /**
   * How near the value came to its type. A wrong literal or a missing property suggests that
   * another member of a union was meant.
   */
  get closeness(): number {
    const isOtherMember = this.path.length > 0 && (this.value === undefined || typeof this.expected !== 'string');
    const adjustment =
      this.#createError === outOfLimits ? 0.25 : this.#createError === noSuchField ? -0.25 : isOtherMember ? -0.5 : 0;
    return this.path.length + adjustment;
  }

  /**
   * Whether the part has another type, and does not merely exceed a limit or have an unknown name.
   */
  get isWrongType(): boolean {
    return this.#createError === undefined;
  }

  toError(): ValueMismatch {
    const { value, expected, path } = this;
    return this.#createError?.(value, expected as string, ...path) ?? mismatch(value, expected, ...path);
  }
}

/**
 * The failure of the member that was probably meant. Members that fail at the same place are named
 * together.
 */
export function closestFailure(value: unknown, failures: readonly Failure[]): Failure {
  const [closest = new Failure(value, 'no value')] = [...failures].sort((a, b) => b.closeness - a.closeness);
  const alike = failures.filter(
    ({ closeness, path }) => closeness === closest.closeness && String(path) === String(closest.path),
  );
  if (alike.length <= 1 || !closest.isWrongType) return closest;
  const expected = [...new Set(alike.flatMap((failure) => failure.expected))];
  if (alike.every((failure) => typeof failure.expected !== 'string'))
    return new Failure(closest.value, expected, { path: closest.path });
  const words = alike.flatMap((failure) =>
    typeof failure.expected === 'string' ? [failure.expected] : failure.expected.map(literalWord),
  );
  return new Failure(closest.value, [...new Set(words)].join(' or '), { path: closest.path });
}

export function noSuchField(_: unknown, known: string, ...path: (string | number)[]): ValueMismatch {
  return new ValueMismatch(known === '' ? 'no such field: there are none' : `no such field, only ${known}`, path);
}

function literalWord(literal: LayoutLiteral): string {
  return typeof literal === 'string' ? `'${literal}'` : String(literal);
}
