// Readers for the fields that the messages of `rpcnet.pool.view` have in both directions.
import { describe } from '../../base/errors/expect.ts';
import { jsonProperty } from '../../codecs/binary/json.ts';

export function readNodeId(json: unknown): string {
  if (typeof json === 'string' && json.length <= MAX_NODE_ID_LENGTH && json.isWellFormed()) return json;
  throw new TypeError(`expected a node id, got ${describe(json)}`);
}

export function readCountField(json: unknown, name: string, max: number = Number.MAX_SAFE_INTEGER): number {
  const value = jsonProperty(json, name);
  if (typeof value === 'number' && Number.isInteger(value) && value >= 0 && value <= max) return value;
  throw new TypeError(`expected ${name} to be an integer from 0 to ${max}, got ${describe(value)}`);
}

const MAX_NODE_ID_LENGTH = 128;
