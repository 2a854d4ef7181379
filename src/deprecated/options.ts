/**
 * Translates deprecated option names into the current ones. If a program gives both names, the
 * current one takes precedence. The values are validated later, by the code that uses the options.
 */

import { expectNames, invalidArgument } from '../base/errors/expect.ts';
import type { ListenerIdentity } from '../base/interfaces/transport.ts';
import type { ClusterOptions } from '../cluster/options.ts';
import type { Profile, SwimSettings } from '../cluster/swim/settings.ts';
import type { ClientOptions } from '../rpc/client/client-options.ts';
import type { ServerOptions } from '../rpc/server/server-options.ts';
import type { MethodOptions } from '../rpc/wire/method.ts';
import { CLIENT_CALL_ADAPTER, SERVER_CALL_ADAPTER, type Side, toInterceptors } from './interceptors.ts';

/** @deprecated Use `MethodOptions`. */
export type RawMethodOptions = Pick<MethodOptions, 'idempotent' | 'safe' | 'timeoutMs'>;

/** @deprecated Use `ListenerIdentity`. */
export interface CertificateUpdate extends ListenerIdentity {
  /** @deprecated Leave it out: open connections outlive a change of the certificate. */
  readonly graceMs?: number;
}

/** @deprecated Use the options `profile` and `tuning` of a cluster. */
export interface SwimSettingsOptions extends Partial<SwimSettings> {
  readonly profile?: Profile;
}

/** @deprecated Use the replacement that is documented on each property. */
export interface GossipOptions {
  /** @deprecated Use `gossipAddress`. */
  readonly bind?: string;
  /** @deprecated Use `gossipAdvertiseAddress`. */
  readonly advertiseAddress?: string;
  /** @deprecated Use `gossipKey`. */
  readonly key?: Uint8Array;
  /** @deprecated Use `gossipKey`, which takes a list too. */
  readonly keys?: readonly Uint8Array[];
  /** @deprecated Use `tuning.keyRotationIntervalMs`. */
  readonly rotateEveryMs?: number;
}

/** @deprecated Use the replacement that is documented on each property. */
export interface PartitionOptions {
  /** @deprecated Use `tuning.partitionThreshold`. */
  readonly threshold?: number;
  /** @deprecated Use `tuning.partitionGraceMs`. */
  readonly graceMs?: number;
  /** @deprecated Use `readOnlyWithoutQuorum`. */
  readonly readOnly?: boolean;
}

/** @internal */
export function toClientOptions(options: ClientOptions): ClientOptions {
  return withInterceptors(translateOptions(options, CLIENT_SPELLINGS), CLIENT_CALL_ADAPTER);
}

/** @internal */
export function toServerOptions(options: ServerOptions): ServerOptions {
  return withInterceptors(translateOptions(options, SERVER_SPELLINGS), SERVER_CALL_ADAPTER);
}

/** @internal */
export function toClusterOptions(options: ClusterOptions): ClusterOptions {
  const currentOptions = translateOptions(options, CLUSTER_SPELLINGS);
  const tuning = currentOptions?.tuning && toSwimSettings(currentOptions.tuning);
  return tuning === currentOptions?.tuning ? currentOptions : ({ ...currentOptions, tuning } as ClusterOptions);
}

/** @internal */
export function toSwimSettings<T extends object>(settings: T): T {
  return translateOptions(settings, { isReliablePingOn: (reliablePing) => ({ reliablePing }) });
}

/**
 * Maps each deprecated option name to a function that translates its value into current options.
 */
type OptionSpellings = Readonly<
  Record<string, (value: never) => { readonly tuning?: object; readonly [name: string]: unknown }>
>;

/** Translates the deprecated options in an object. Returns the same object if it contains none. */
function translateOptions<T>(options: T, spellings: OptionSpellings): T {
  if (!isObject(options) || !Object.keys(spellings).some((name) => Object.hasOwn(options, name))) return options;
  const result = { ...options } as Record<string, unknown>;
  for (const [name, toCurrentOptions] of Object.entries(spellings)) {
    const value = result[name];
    delete result[name];
    if (value === undefined) continue;
    const { tuning, ...others } = toCurrentOptions(value as never);
    fillInOptions(result, others);
    const { tuning: given = {} } = result;
    if (tuning !== undefined && isObject(given)) result.tuning = fillInOptions({ ...given }, tuning);
  }
  return result as T;
}

function fillInOptions(options: Record<string, unknown>, others: object): object {
  for (const [name, value] of Object.entries(others))
    if (value !== undefined && options[name] === undefined) options[name] = value;
  return options;
}

function withInterceptors<T extends ClientOptions | ServerOptions, TCall>(options: T, side: Side<TCall>): T {
  const interceptorList = options?.interceptors;
  return Array.isArray(interceptorList) && interceptorList.some(isObject)
    ? { ...options, interceptors: toInterceptors(interceptorList, side) }
    : options;
}

function isObject(value: unknown): value is object {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

function movedToTuning(...names: readonly string[]): OptionSpellings {
  return Object.fromEntries(names.map((name) => [name, (value) => ({ tuning: { [name]: value } })]));
}

const CONNECTION_SPELLINGS = movedToTuning(
  'maxMetadataBytes',
  'callCreditBytes',
  'connectionCreditBytes',
  'maxLanes',
  'keepAliveMs',
  'livenessTimeoutMs',
  'idleTimeoutMs',
);

const CLIENT_SPELLINGS: OptionSpellings = {
  ...CONNECTION_SPELLINGS,
  ...movedToTuning('maxWaitingCalls'),
  // This option is ignored: it limits the calls that are served, and a client serves none.
  maxCalls: () => ({}),
  // This option is ignored, because each client has a connection of its own.
  shareConnection: () => ({}),
};

const SERVER_SPELLINGS: OptionSpellings = {
  ...CONNECTION_SPELLINGS,
  ...movedToTuning('helloTimeoutMs', 'overloadRetryAfterMs'),
};

const CLUSTER_SPELLINGS: OptionSpellings = {
  ...movedToTuning('phi', 'eventCoalesceMs'),
  membership(membership: SwimSettingsOptions) {
    if (!isObject(membership)) throw invalidArgument('membership', 'an object', membership);
    const { profile, ...tuning } = membership;
    return { profile, tuning };
  },
  gossip(gossip: GossipOptions) {
    expectNames('gossip', gossip, { bind: true, advertiseAddress: true, key: true, keys: true, rotateEveryMs: true });
    const { bind, advertiseAddress, key, keys, rotateEveryMs } = gossip;
    if (key !== undefined && keys !== undefined)
      throw invalidArgument('gossip.key', 'left out when gossip.keys is given', 'both');
    const tuning = { keyRotationIntervalMs: rotateEveryMs };
    return { gossipAddress: bind, gossipAdvertiseAddress: advertiseAddress, gossipKey: keys ?? key, tuning };
  },
  partition(partition: PartitionOptions) {
    expectNames('partition', partition, { threshold: true, graceMs: true, readOnly: true });
    const { threshold, graceMs, readOnly } = partition;
    return { readOnlyWithoutQuorum: readOnly, tuning: { partitionThreshold: threshold, partitionGraceMs: graceMs } };
  },
};
