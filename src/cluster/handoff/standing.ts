/** The one message of the handoff: `docs/internals/protocol.md` has its form. */

import { jsonList, jsonProperty, jsonText } from '../../rpc/wire/values/json.ts';
import type { Tags } from '../swim/node-info.ts';
import { expectTags } from '../swim/tags.ts';

/** One process of a node. */
export interface Life {
  readonly nodeId: string;
  readonly epoch: number;
  readonly address: string;
}

/**
 * All that one worker has to tell another about the keys of a service. A later standing replaces an
 * earlier one.
 */
export interface Standing extends Life {
  /** Rises with each standing of the sender. */
  readonly sequence: number;
  /**
   * The tags with which the sender last claimed keys. They tell whether both workers share their
   * keys.
   */
  readonly tags: Tags;
  readonly phase: Phase;
  /** Whether the sender wants its keys, or has yet to release them. */
  readonly claims: boolean;
  /**
   * The hashes of keys that it has lost, and keeps until their handlers and listeners have ended.
   */
  readonly busy: readonly number[];
  /** The number of its open question, or 0. */
  readonly question: number;
  /** The epoch of the receiver, and the last question of that life that the sender has heard. */
  readonly toEpoch: number;
  readonly answers: number;
  /**
   * Whether it has released the keys for which the receiver outranks it, apart from the `busy`
   * ones.
   */
  readonly hasReleased: boolean;
  /**
   * When it last served a key that the receiver may have held, and the present, on its own clock.
   */
  readonly stoodInAt: number | undefined;
  readonly sentAt: number;
  /**
   * A checksum of the workers that may hold keys. `holders` lists them for a receiver that asks
   * with another checksum.
   */
  readonly digest: number;
  readonly holders: readonly Life[];
}

/** See `Handoff` for what leads from one to the next. */
export type Phase = (typeof PHASES)[number];

const PHASES = ['idle', 'claiming', 'serving', 'retiring'] as const;

/** Whether a worker in this phase wants keys. */
export function wantsKeys(phase: Phase): boolean {
  return phase === 'claiming' || phase === 'serving';
}

/** Ignores unknown properties. @throws Error that names a wrong one */
export function parseStanding(json: unknown): Standing {
  const tags = jsonProperty(json, 'tags') as Tags;
  expectTags(tags);
  const phase = PHASES.find((name) => name === jsonText(json, 'phase'));
  if (phase === undefined) throw new TypeError(`expected phase to be one of ${PHASES.join(', ')}`);
  return {
    ...parseLife(json),
    sequence: numberIn(json, 'sequence'),
    tags,
    phase,
    claims: booleanIn(json, 'claims'),
    busy: jsonList(json, 'busy', (busy) => numberIn({ busy }, 'busy')),
    question: numberIn(json, 'question'),
    toEpoch: numberIn(json, 'toEpoch'),
    answers: numberIn(json, 'answers'),
    hasReleased: booleanIn(json, 'hasReleased'),
    stoodInAt: jsonProperty(json, 'stoodInAt') === undefined ? undefined : numberIn(json, 'stoodInAt'),
    sentAt: numberIn(json, 'sentAt'),
    digest: numberIn(json, 'digest'),
    holders: jsonList(json, 'holders', parseLife),
  };
}

function parseLife(json: unknown): Life {
  return { nodeId: jsonText(json, 'nodeId'), epoch: numberIn(json, 'epoch'), address: jsonText(json, 'address') };
}

function numberIn(json: unknown, name: string): number {
  const value = jsonProperty(json, name);
  if (typeof value === 'number' && Number.isFinite(value)) return value;
  throw new TypeError(`expected ${name} to be a number`);
}

function booleanIn(json: unknown, name: string): boolean {
  const value = jsonProperty(json, name);
  if (typeof value === 'boolean') return value;
  throw new TypeError(`expected ${name} to be true or false`);
}
