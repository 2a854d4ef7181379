/**
 * Validates the method name and the routing options of a call to a pool. The checks matter because
 * applications often take these values from the requests of their own clients.
 */
import { expectInteger, expectText, invalidArgument, invalidSecret } from '../../base/errors/expect.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import type { AnyMethod } from '../../codecs/layout/method.ts';
import type { CallOptions } from '../../rpc/calls/channel.ts';
import { keyOf } from '../../rpc/calls/method-key.ts';
import type { Affinity } from '../routing/affinity.ts';
import type { Address } from '../routing/pick.ts';

/**
 * Returns the address of the one worker that the options select with `nodeId` or `ownerOf`, or
 * undefined if any worker may take the call.
 * @throws RpcError `INVALID_ARGUMENT` for invalid or contradictory options.
 */
export function addressOf({ priority = 0, affinity, nodeId, waitForWorkerMs }: CallOptions): Address | undefined {
  if (waitForWorkerMs !== undefined) expectInteger('waitForWorkerMs', waitForWorkerMs, 0);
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
 * Returns the address for a call of a method with `@ownerOf`, which is the owner of the key in the
 * request.
 * @throws RpcError `INVALID_ARGUMENT` if the options select another worker.
 */
export function keyedAddress(method: AnyMethod, request: unknown, options: CallOptions): Address {
  const key = keyOf(method, request);
  const requestedAddress = addressOf(options);
  if (requestedAddress?.kind === 'node') throw keyedMethodError(method, 'nodeId');
  if ((requestedAddress?.key ?? options.affinity ?? key) !== key) throw keyedMethodError(method, 'other affinity');
  return { kind: 'owner', key };
}

/**
 * Returns the error for calling a method with `@ownerOf` in a way that would bypass the key's
 * owner, such as with `nodeId` or as a broadcast.
 */
export function keyedMethodError({ name, ownerOf }: AnyMethod, way: string): RpcError {
  return new RpcError(
    'INVALID_ARGUMENT',
    `${name} goes to the owner of its ${ownerOf}, so it takes no ${way}: use a method without ownerOf for that`,
  );
}

/**
 * Returns the call's affinity if it is only a preference (a string or `prefixOf`), which is the
 * kind that strategies handle. Returns undefined for `ownerOf`.
 */
export function preferenceOf({ affinity }: CallOptions): Affinity | undefined {
  return typeof affinity === 'string' || affinity?.prefixOf !== undefined ? (affinity as Affinity) : undefined;
}

/**
 * Throws if the options of a call to all workers select a single worker. `name` is the name of the
 * called function, for the error message.
 */
export function expectNoAddress(name: string, options: CallOptions): void {
  if (addressOf(options) === undefined && options.affinity === undefined) return;
  const optionName = options.nodeId === undefined ? 'affinity' : 'nodeId';
  throw new RpcError(
    'INVALID_ARGUMENT',
    `${name} calls every worker, and ${optionName} asks for one: leave the option out, or use a filter`,
  );
}

/**
 * Throws if the method is one of the cluster's internal methods. A cluster client calls with the
 * node's certificate, so an application that forwards method names from its own clients could
 * otherwise let those clients fetch the gossip key.
 */
export function expectPublic(method: string): void {
  if (/^rpcnet\.(?!health\.|reflection\.|layout$)/u.test(method))
    throw invalidArgument('method', 'a method of a service, not an internal one of the cluster', method);
}
