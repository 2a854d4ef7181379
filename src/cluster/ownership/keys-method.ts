import type { MethodDescriptor } from '../../rpc/wire/method.ts';
import { type JsonLimits, jsonCodec, jsonProperty, jsonText } from '../../rpc/wire/values/json.ts';
import { parseStanding, type Standing } from '../handoff/standing.ts';

export interface KeysRequest {
  readonly service: string;
  readonly standing: Standing;
}

/** Enough for 10,000 holders, and a busy key for each call of a full server. */
const LIMITS: JsonLimits = { maxBytes: 4_194_304, maxKeys: 40_000, maxWidth: 256 };

/**
 * Exchanges the standings of two workers. There is none in the response if the two share no keys of
 * the service.
 */
export const keysMethod: MethodDescriptor<KeysRequest, Standing | undefined> = {
  name: 'rpcnet.cluster.keys',
  kind: 'unary',
  request: jsonCodec(
    (request) => request,
    (json) => ({ service: jsonText(json, 'service'), standing: parseStanding(jsonProperty(json, 'standing')) }),
    LIMITS,
  ),
  response: jsonCodec(
    (standing) => ({ standing }),
    (json) =>
      jsonProperty(json, 'standing') === undefined ? undefined : parseStanding(jsonProperty(json, 'standing')),
    LIMITS,
  ),
  fingerprint: '',
  idempotent: true,
};
