import { type JsonLimits, jsonCodec, jsonProperty, jsonText } from '../../codecs/binary/json.ts';
import type { MethodDescriptor } from '../../codecs/layout/method.ts';
import { type OwnershipStatus, parseOwnershipStatus } from '../handoff/ownership-status.ts';

export interface KeysRequest {
  readonly service: string;
  /** The sender's ownership status. The name of this property is on the wire. */
  readonly standing: OwnershipStatus;
}

/**
 * The limits allow a status that lists 10,000 workers, and a key for each running call of a full
 * server.
 */
const KEYS_JSON_LIMITS: JsonLimits = { maxBytes: 4_194_304, maxKeys: 40_000, maxWidth: 256 };

/**
 * Exchanges the ownership statuses of two workers. The response has no status if the two workers
 * share no keys of the service.
 */
export const keysMethod: MethodDescriptor<KeysRequest, OwnershipStatus | undefined> = {
  name: 'rpcnet.cluster.keys',
  kind: 'unary',
  request: jsonCodec(
    (request) => request,
    (json) => ({ service: jsonText(json, 'service'), standing: parseOwnershipStatus(jsonProperty(json, 'standing')) }),
    KEYS_JSON_LIMITS,
  ),
  response: jsonCodec(
    (standing) => ({ standing }),
    (json) =>
      jsonProperty(json, 'standing') === undefined ? undefined : parseOwnershipStatus(jsonProperty(json, 'standing')),
    KEYS_JSON_LIMITS,
  ),
  fingerprint: '',
  idempotent: true,
};
