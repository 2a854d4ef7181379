import { type Expected, mismatch, outOfLimits, ValueMismatch } from '../binary/mismatch.ts';
import type { LayoutLiteral } from '../layout/layout.ts';

interface CheckFailureOptions {
  readonly path?: readonly (string | number)[];
  /** The function that creates the error. Default: `mismatch`. */
  readonly createError?: typeof outOfLimits | undefined;
}

/**
 * A failed type check: the invalid part of a value, what was expected, and the path to that part.
 * It is returned instead of thrown, which is cheaper when the members of a union are tried in turn.
 */
export class CheckFailure {
  readonly value: unknown;
  readonly expected: Expected;
  readonly path: readonly (string | number)[];
  readonly #createError: typeof outOfLimits | undefined;

  constructor(value: unknown, expected: Expected, { path = [], createError }: CheckFailureOptions = {}) {
    this.value = value;
    this.expected = expected;
    this.path = path;
    this.#createError = createError;
  }

  within(step: string | number): CheckFailure {
    return new CheckFailure(this.value, this.expected, { path: [step, ...this.path], createError: this.#createError });
  }

  /**
   * A score for how close the value came to matching the type, used to choose which union member's
   * failure to report. A failure deeper in the value scores higher. A wrong literal or a missing
   * property lowers the score, because it suggests that another member was intended.
   */
  get closeness(): number {
    const isOtherMember = this.path.length > 0 && (this.value === undefined || typeof this.expected !== 'string');
    const adjustment =
      this.#createError === outOfLimits ? 0.25 : this.#createError === noSuchField ? -0.25 : isOtherMember ? -0.5 : 0;
    return this.path.length + adjustment;
  }

  /**
   * Whether the value has the wrong type, as opposed to exceeding a limit or being an unknown
   * property.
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
 * Chooses the failure to report when no member of a union accepts a value: that of the member that
 * came closest. If several members fail equally at the same path, their expected types are combined
 * into one failure.
 */
export function closestFailure(value: unknown, failures: readonly CheckFailure[]): CheckFailure {
  const [closest = new CheckFailure(value, 'no value')] = [...failures].sort((a, b) => b.closeness - a.closeness);
  const closestFailures = failures.filter(
    ({ closeness, path }) => closeness === closest.closeness && String(path) === String(closest.path),
  );
  if (closestFailures.length <= 1 || !closest.isWrongType) return closest;
  const expected = [...new Set(closestFailures.flatMap((failure) => failure.expected))];
  if (closestFailures.every((failure) => typeof failure.expected !== 'string'))
    return new CheckFailure(closest.value, expected, { path: closest.path });
  const expectedWords = closestFailures.flatMap((failure) =>
    typeof failure.expected === 'string' ? [failure.expected] : failure.expected.map(literalWord),
  );
  return new CheckFailure(closest.value, [...new Set(expectedWords)].join(' or '), { path: closest.path });
}

export function noSuchField(_: unknown, known: string, ...path: (string | number)[]): ValueMismatch {
  return new ValueMismatch(known === '' ? 'no such field: there are none' : `no such field, only ${known}`, path);
}

function literalWord(literal: LayoutLiteral): string {
  return typeof literal === 'string' ? `'${literal}'` : String(literal);
}
