/**
 * Checks the method and the options that steer a call of a pool. Applications often take them from
 * the requests of their own callers.
 */
import { expectText, invalidArgument, invalidSecret } from '../../base/errors/expect.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import type { CallOptions } from '../../rpc/channel.ts';
import type { AnyMethod } from '../../rpc/wire/method.ts';
import { keyOf } from '../../rpc/wire/method-key.ts';
import type { Affinity } from './routing/affinity.ts';
import type { Address } from './routing/pick.ts';

/**
 * Returns the one worker that the options ask for, if they do. @throws RpcError `INVALID_ARGUMENT`
 * for wrong or contradictory options.
 */
export function addressOf({ priority = 0, affinity, nodeId }: CallOptions): Address | undefined {
  if (typeof priority !== 'number' || Number.isNaN(priority)) throw invalidArgument('priority', 'a number', priority);
  if (nodeId !== undefined) {
    expectText('nodeId', nodeId);
    if (affinity !== undefined)
      throw new RpcError('INVALID_ARGUMENT', 'nodeId and affinity both choose the worker: give only one of them');
    return { kind: 'node', nodeId };
  }
  if (affinity === undefined || typeof affinity === 'string') return undefined;
  const { prefixOf, ownerOf } = Object(affinity) as { readonly prefixOf?: unknown; readonly ownerOf?: unknown };
  if (typeof prefixOf === 'string' && ownerOf === undefined) return undefined;
  if (typeof ownerOf === 'string' && prefixOf === undefined) return { kind: 'owner', key: ownerOf };
  throw invalidSecret('affinity', 'a string or { prefixOf: string }, or else { ownerOf: string }');
}

/**
 * Returns the owner of the key in a request of a method with `ownerOf`. @throws RpcError
 * `INVALID_ARGUMENT` if the options ask for another worker.
 */
export function keyedAddress(method: AnyMethod, request: unknown, options: CallOptions): Address {
  const key = keyOf(method, request);
  const asked = addressOf(options);
  if (asked?.kind === 'node') throw keyedMethodError(method, 'nodeId');
  if ((asked?.key ?? options.affinity ?? key) !== key) throw keyedMethodError(method, 'other affinity');
  return { kind: 'owner', key };
}

/** The error for a way to call a method that contradicts its `ownerOf`. */
export function keyedMethodError({ name, ownerOf }: AnyMethod, way: string): RpcError {
  return new RpcError(
    'INVALID_ARGUMENT',
    `${name} goes to the owner of its ${ownerOf}, so it takes no ${way}: use a method without ownerOf for that`,
  );
}

/** Returns the affinity that is only a preference, as strategies get it. */
export function preferenceOf({ affinity }: CallOptions): Affinity | undefined {
  return typeof affinity === 'string' || affinity?.prefixOf !== undefined ? (affinity as Affinity) : undefined;
}

/**
 * Throws if the options of a call to all workers ask for one worker. `name` is the function that
 * was called.
 */
export function expectNoAddress(name: string, options: CallOptions): void {
  if (addressOf(options) === undefined && options.affinity === undefined) return;
  const option = options.nodeId === undefined ? 'affinity' : 'nodeId';
  throw new RpcError(
    'INVALID_ARGUMENT',
    `${name} calls every worker, and ${option} asks for one: leave the option out, or use a filter`,
  );
}

/**
 * A cluster client calls with the node's certificate. If an application passes on method names from
 * its clients, those clients must not get the gossip key that way.
 */
export function expectPublic(method: string): void {
  if (/^rpcnet\.(?!health\.|reflection\.|layout$)/u.test(method))
    throw invalidArgument('method', 'a method of a service, not an internal one of the cluster', method);
}
