import type { ErrorCode } from '../../base/errors/codes.ts';
import { RpcError, type RpcErrorOptions } from '../../base/errors/rpc-error.ts';
import type { AllowUndefined } from '../../base/util/allow-undefined.ts';
import { isBytes, isMapObject, isSetObject } from '../../base/util/built-ins.ts';
import { MalformedBytesError, UnknownValueError } from '../../base/util/byte-reader.ts';
import { ByteWriter } from '../../base/util/byte-writer.ts';
import type { Codec } from '../layout/method.ts';
import type { LiteralValue } from './scalars.ts';
import { countCodePoints } from './text.ts';

/**
 * Thrown when a value does not match its type. Each enclosing encoder adds its step to `path` and
 * rethrows the error. {@link toEncodeError} finally converts it to an RpcError.
 */
export class ValueMismatch extends Error {
  override readonly name = 'ValueMismatch';
  /** The field names and indexes that lead to the invalid value, outermost first. */
  readonly path: (string | number)[];

  constructor(message: string, path: (string | number)[]) {
    super(message);
    this.path = path;
  }
}

/** One problem of a value, in the form in which Standard Schema reports it. */
export interface Issue {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
}

/**
 * Records the problems that an error summarizes, and returns the error. The problems stay in this
 * process, where an HTTP gateway can pass them on to a page.
 */
export function withIssues<T extends Error>(error: T, issues: readonly Issue[] | undefined): T {
  if (issues !== undefined) ISSUES_BY_ERROR.set(error, issues);
  return error;
}

/** Returns the problems that {@link withIssues} has recorded for an error. */
export function issuesOf(error: unknown): readonly Issue[] | undefined {
  return ISSUES_BY_ERROR.get(error as object);
}

const ISSUES_BY_ERROR = new WeakMap<object, readonly Issue[]>();

/** What was expected: a description, or the allowed literals. */
export type Expected = string | readonly LiteralValue[];

/** The error for a value that does not match its type. */
export function mismatch(value: unknown, expected: Expected, ...path: (string | number)[]): ValueMismatch {
  return new ValueMismatch(describeMismatch(value, expected), path);
}

/** The error for a value nested deeper than `limit`, perhaps because it contains itself. */
export function tooDeep(limit: number): ValueMismatch {
  return new ValueMismatch(`expected at most ${limit} levels of nesting, got more`, []);
}

/**
 * Prepends steps to the path of a `ValueMismatch`, and returns the error for rethrowing. Other
 * errors are returned unchanged.
 */
export function within(error: unknown, ...path: (string | number)[]): unknown {
  if (error instanceof ValueMismatch) error.path.unshift(...path);
  return error;
}

/**
 * Creates the error that a codec's `encode` throws. Its message names the method, the path to the
 * invalid value, what was expected and what was passed.
 */
export function toEncodeError(method: string, root: string, error: unknown): RpcError {
  if (error instanceof ValueMismatch) {
    const message = `${method}: ${formatPath(root, error.path)}: ${error.message}`;
    return withIssues(new RpcError('INVALID_ARGUMENT', message), [error]);
  }
  const { message } = RpcError.from(error);
  return new RpcError('INVALID_ARGUMENT', `${method}: ${root || 'request'}: cannot be encoded: ${message}`, {
    cause: error,
  });
}

/**
 * Creates the error that a codec's `decode` throws. Its message names the method, the kind of
 * message (`root`), and what is wrong with the bytes.
 */
export function toDecodeError(method: string, root: string, error: unknown): MalformedBytesError {
  const { message } = RpcError.from(error);
  const errorMessage = `${method}: ${root || 'request'}: ${message}`;
  return error instanceof UnknownValueError
    ? new UnknownValueError(errorMessage)
    : withIssues(new MalformedBytesError(errorMessage), issuesOf(error));
}

function describeMismatch(value: unknown, expected: Expected): string {
  if (typeof expected !== 'string') {
    const actualText = typeof value === 'string' ? quote(value) : describeValue(value);
    return `expected ${expected.length === 1 ? '' : 'one of '}${expected.map(literalText).join(', ')}, got ${actualText}`;
  }
  if (typeof value === 'bigint' && expected === 'a bigint')
    return 'expected a bigint of at most 65536 bytes, got a longer one';
  if (Array.isArray(value) && expected.startsWith('an array of '))
    return `expected ${expected}, got one of ${value.length}`;
  return `expected ${expected}, got ${describeValue(value)}`;
}

function describeValue(value: unknown): string {
  switch (typeof value) {
    case 'undefined':
      return 'undefined';
    case 'object':
      return describeObject(value);
    case 'number':
    case 'boolean':
      return `the ${typeof value} ${String(value)}`;
    case 'bigint':
      return BigInt.asIntN(MAX_SHOWN_BIGINT_BITS, value) === value ? `the bigint ${value}` : 'a long bigint';
    default:
      return `a ${typeof value}`;
  }
}

function describeObject(value: object | null): string {
  if (value === null) return 'null';
  if (Array.isArray(value)) return 'an array';
  if (isBytes(value)) return 'a Uint8Array';
  if (isSetObject(value)) return 'a Set';
  if (isMapObject(value)) return 'a Map';
  if (Object.prototype.toString.call(value) === '[object Date]')
    return Number.isNaN(Number(value)) ? 'an invalid Date' : 'a Date';
  const valueClass: unknown = value.constructor;
  return typeof valueClass === 'function' && valueClass !== Object && valueClass.name !== ''
    ? `an instance of ${valueClass.name}`
    : 'an object';
}

function literalText(literal: LiteralValue): string {
  if (typeof literal === 'string') return quote(literal);
  return typeof literal === 'bigint' ? `${literal}n` : String(literal);
}

function quote(text: string): string {
  return `'${text.length > 40 ? `${text.slice(0, 40)}…` : text}'`;
}

/**
 * Formats the path to a nested value, for example `request.items[2].name`. The middle of a very
 * long path is omitted.
 */
export function formatPath(root: string, path: readonly (string | number)[]): string {
  const isLongPath = path.length > 16;
  const pathText = appendPath(root, isLongPath ? path.slice(0, 8) : path);
  return isLongPath ? `${pathText}…${appendPath('', path.slice(-4))}` : pathText;
}

function appendPath(root: string, path: readonly (string | number)[]): string {
  let pathText = root;
  for (const part of path) {
    if (typeof part === 'number') pathText += `[${part}]`;
    else if (!/^[A-Za-z_$][\w$]*$/u.test(part)) pathText += `[${JSON.stringify(part)}]`;
    else pathText += pathText === '' ? part : `.${part}`;
  }
  return pathText;
}

/** Error messages show the value of a bigint only if it fits into this many bits. */
const MAX_SHOWN_BIGINT_BITS = 128;

/** An RpcError whose details have a service's own error type. */
export type TypedError<T> = RpcError & { readonly details: T };

/** The options for creating a typed error, apart from its details. */
export interface TypedErrorOptions extends Omit<RpcErrorOptions, 'details' | 'notTaken'> {
  /** Default: `ABORTED`. */
  readonly code?: ErrorCode;
  /**
   * A message for people to read; programs should branch on the details instead. Default: the
   * service and the kind of error.
   */
  readonly message?: string;
}

/** Creates a typed error for a handler to throw. */
export function createTypedError<T>(
  defaultMessage: string,
  details: T,
  options: AllowUndefined<TypedErrorOptions> = {},
): TypedError<T> {
  const { code = 'ABORTED', message = defaultMessage, ...rest } = options;
  return new RpcError(code, message, { ...rest, details }) as TypedError<T>;
}

/**
 * Whether an error is an RpcError from a handler whose details have the type of `codec`. The
 * details have that type if the codec can encode them.
 */
export function hasDetails(error: unknown, codec: Codec<unknown>): boolean {
  // If the call reached no handler, the details come from RpcNet and not from the service. For
  // example, they say why the server refused the call.
  if (!(error instanceof RpcError) || error.details === undefined || error.notTaken) return false;
  try {
    codec.encode(error.details, new ByteWriter(256));
    return true;
  } catch {
    // The codec rejected the details, so they belong to another service.
    return false;
  }
}

/**
 * Creates the error for an outgoing value that violates a declared limit, such as a maximum length.
 */
export function outOfLimits(value: unknown, expected: string, ...path: (string | number)[]): ValueMismatch {
  return new ValueMismatch(`expected ${expected}, got ${describeSize(value)}`, path);
}

/**
 * Creates the error for a received value that violates a declared limit, such as a maximum length.
 */
export function receivedOutOfLimits(value: unknown, expected: string, name: string): MalformedBytesError {
  const message = `expected ${expected}, got ${describeSize(value)}`;
  const issue: LimitIssue = { message, isOfWholeList: Array.isArray(value) && value.length > 0 };
  return withIssues(new MalformedBytesError(`${name}: ${message}`), [issue]);
}

/** A violated limit. This issue has no path, because generated decoders do not track one. */
export interface LimitIssue extends Issue {
  /** Whether the decoder had read all items of a list before it checked the list's length. */
  readonly isOfWholeList: boolean;
}

function describeSize(value: unknown): string {
  if (typeof value === 'string')
    return `'${value.slice(0, MAX_SHOWN_CHARACTERS)}${value.length > MAX_SHOWN_CHARACTERS ? '…' : ''}' of length ${countCodePoints(value)}`;
  if (typeof value === 'number') return String(value);
  if (typeof value === 'bigint') return describeBigint(value);
  if (isBytes(value)) return `${value.length} bytes`;
  if (isSetObject(value) || isMapObject(value)) return `${value.size} entries`;
  if (Array.isArray(value) || ArrayBuffer.isView(value)) return `${(value as unknown[]).length} items`;
  return `${Object.keys(value as object).length} entries`;
}

function describeBigint(value: bigint): string {
  return BigInt.asIntN(MAX_SHOWN_BIGINT_BITS, value) === value
    ? String(value)
    : `a bigint of more than ${MAX_SHOWN_BIGINT_BITS} bits`;
}

/**
 * How many characters of a string an error message shows, which is enough to recognize the string.
 */
const MAX_SHOWN_CHARACTERS = 40;
