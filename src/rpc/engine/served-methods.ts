import { invalidArgument } from '../../base/errors/expect.ts';
import { peerError, RpcError } from '../../base/errors/rpc-error.ts';
import { MAX_METHOD_NAME_BYTES } from '../wire/frame.ts';
import type { HelloMethod } from '../wire/hello.ts';
import type { AnyMethod, MethodKind, MethodLayout } from '../wire/method.ts';
import type { ServedLayout } from '../wire/method-layout.ts';
import { compareLayouts, type LayoutDifference, verdictOf } from '../wire/type-layout/compare-layouts.ts';
import { LayoutSyntaxError, type LayoutType, type MethodSchema, readLayoutType } from '../wire/type-layout/layout.ts';

/**
 * The methods that the server's HELLO announced.
 *
 * A method whose fingerprint differs from the client's, or that was registered after HELLO, must be
 * compared before it is called: the client asks the server for its layout and passes that to
 * {@link learnLayout}. With equal fingerprints none of this is needed.
 */
export class ServedMethods {
  readonly #byName = new Map<string, { readonly index: number; readonly method: HelloMethod }>();
  /** How a REQUEST identifies each method that was compared, or why it cannot be called. */
  readonly #places = new WeakMap<AnyMethod, number | HelloMethod | RpcError>();
  /** The server's layouts of the compared methods that have another fingerprint there. */
  readonly otherLayouts: WeakMap<AnyMethod, MethodLayout> = new WeakMap();
  /** The method of the last call: most calls use the same one again. */
  #lastMethod: AnyMethod | undefined;
  #lastPlace: number | HelloMethod = 0;

  learn(methods: readonly HelloMethod[]): void {
    for (const [index, method] of methods.entries()) this.#byName.set(method.name, { index, method });
  }

  /**
   * Returns the method's index on the server, or its description when the server did not announce
   * it.
   * @throws RpcError `UNIMPLEMENTED` when its kind differs, `FAILED_PRECONDITION` when its
   * definition does, `UNAVAILABLE` (`notTaken`) when they must be compared first.
   */
  place(method: AnyMethod, address: string): number | HelloMethod {
    if (method !== this.#lastMethod) {
      this.#lastPlace = this.#placeOf(method, address);
      this.#lastMethod = method;
    }
    return this.#lastPlace;
  }

  has(name: string): boolean {
    return this.#byName.has(name);
  }

  /** Whether {@link place} needs the server's layout of the method first. */
  mustCompare(method: AnyMethod): boolean {
    if (method.fingerprint === '' || this.#places.has(method)) return false;
    const served = this.#byName.get(method.name)?.method;
    const isUnsure = served === undefined || (served.kind === method.kind && isOther(served, method));
    // Looked at last: for services without generated code it is made then.
    return isUnsure && method.schema !== undefined;
  }

  /**
   * Takes the server's layout of the method; undefined when it has no such method, or has no layout
   * of it.
   */
  learnLayout(method: AnyMethod, served: ServedLayout | undefined, address: string): void {
    const announced = this.#byName.get(method.name);
    this.#lastMethod = undefined;
    if (served === undefined) {
      // A method that HELLO did not announce is called by name: the server may have it by then, or
      // refuses the call.
      this.#places.set(
        method,
        announced === undefined
          ? method
          : definitionsDiffer(method.name, address, 'the server does not know its layout'),
      );
      return;
    }
    const isComparable = served.method.kind === method.kind && isOther(served.method, method);
    const error = isComparable ? judgeLayouts(method, served, address) : methodMismatch(method, served.method, address);
    if (isComparable && served.layout !== undefined) this.otherLayouts.set(method, served.layout);
    // A server that did not announce the method compares fingerprints itself, so it gets its own.
    this.#places.set(
      method,
      error ?? announced?.index ?? { name: method.name, kind: method.kind, fingerprint: served.method.fingerprint },
    );
  }

  #placeOf(method: AnyMethod, address: string): number | HelloMethod {
    const place = this.#places.get(method);
    if (typeof place === 'number') return place;
    if (place === undefined) return this.#compare(method, address);
    if (place instanceof RpcError) throw place;
    return place;
  }

  #compare(method: AnyMethod, address: string): number | HelloMethod {
    if (this.mustCompare(method)) {
      throw new RpcError(
        'UNAVAILABLE',
        `The definition of ${method.name} must be compared with the one at ${address} first`,
        {
          notTaken: true,
        },
      );
    }
    const served = this.#byName.get(method.name);
    if (served) {
      const error = methodMismatch(method, served.method, address);
      if (error) throw error;
      this.#places.set(method, served.index);
      return served.index;
    }
    if (Buffer.byteLength(method.name) > MAX_METHOD_NAME_BYTES)
      throw invalidArgument('the method name', `at most ${MAX_METHOD_NAME_BYTES} bytes`, method.name);
    return method;
  }
}

/** Why a client's method does not match the one that `where` serves; undefined when it does. */
export function methodMismatch(called: HelloMethod, served: HelloMethod, where: string): RpcError | undefined {
  if (called.kind !== served.kind) {
    const message = `${served.name} is ${served.kind} at ${where}, but was called as ${called.kind}`;
    return peerError('UNIMPLEMENTED', message, { notTaken: true });
  }
  if (!isOther(called, served)) return undefined;
  return definitionsDiffer(
    served.name,
    where,
    `its fingerprint is ${served.fingerprint} there and ${called.fingerprint} at the caller`,
  );
}

/** The error for a method that a server does not have. */
export function unknownMethod(method: number | HelloMethod): RpcError {
  const message =
    typeof method === 'number'
      ? `This server has no method number ${method}`
      : `This server has no method ${method.name}: check its name, and that its service is registered on this server`;
  return peerError('UNIMPLEMENTED', message, { notTaken: true });
}

function isOther(one: HelloMethod, other: HelloMethod): boolean {
  return one.fingerprint !== '' && other.fingerprint !== '' && one.fingerprint !== other.fingerprint;
}

/**
 * Compares a method with the server's layout of it. Returns the error that names what differs;
 * undefined when calls are possible.
 */
function judgeLayouts(called: AnyMethod, served: ServedLayout, where: string): RpcError | undefined {
  if (called.schema === undefined || served.layout === undefined)
    return definitionsDiffer(called.name, where, NOTHING_TO_COMPARE);
  let theirs: MethodSchema;
  try {
    theirs = toSchema(served.method.kind, served.layout);
  } catch (error) {
    if (error instanceof LayoutSyntaxError)
      return definitionsDiffer(called.name, where, `its layout is unreadable: ${error.message}`);
    throw error;
  }
  const differences = compareLayouts(toSchema(called.kind, called.schema), theirs);
  const [first, ...others] = differences.filter((difference) => verdictOf(difference) === 'breaking');
  if (first === undefined) return undefined;
  const more =
    others.length === 0 ? '' : `, and ${others.length} more ${others.length === 1 ? 'difference' : 'differences'}`;
  return definitionsDiffer(called.name, where, `${describeDifference(first)}${more}`);
}

/** The error for a method with incompatible definitions on the two sides. */
function definitionsDiffer(name: string, where: string, reason: string): RpcError {
  const message = `${name} has another definition at ${where}: ${reason}; generate both sides from one definition`;
  return peerError('FAILED_PRECONDITION', message, { notTaken: true });
}

/** Describes a difference between the client (here) and the server (there). */
function describeDifference({ change, path, subject, first, second }: LayoutDifference): string {
  switch (change) {
    case 'requiredAdded':
      return `${path} is required there and unknown here`;
    case 'requiredRemoved':
      return `${path} is required here and unknown there`;
    case 'renamed':
      return `${path} is named ${second} there`;
    case 'becameOptional':
      return `${path} is required here and optional there`;
    case 'becameRequired':
      return `${path} is optional here and required there`;
    case 'requiredMoved':
    case 'optionalMoved':
      return `${path} is in the place of ${second} there`;
    case 'literalMoved':
    case 'variantMoved':
      return `${path} has ${first} where it has ${second} there`;
    case 'discriminantChanged':
      return `${path} is discriminated by ${first} here and by ${second} there`;
    case 'answerRemoved':
      return `${path} is ${first} here and missing there`;
    case 'tooLarge':
      return `${path} is too large to compare`;
    default:
      return `${path} (${subject === path ? 'type' : subject}) is ${first} here and ${second} there`.replace(
        ' (type)',
        '',
      );
  }
}

function toSchema(kind: MethodKind, { request, response, error, shapes }: MethodLayout): MethodSchema {
  const types = new Map<string, LayoutType>();
  shapes.forEach((text, index) => {
    types.set(String(index), readLayoutType(text));
  });
  return {
    kind,
    request: readLayoutType(request),
    response: response === undefined ? undefined : readLayoutType(response),
    error: error === undefined ? undefined : readLayoutType(error),
    types,
  };
}

const NOTHING_TO_COMPARE = 'the difference is unknown, because one side is raw or was generated without layouts';
