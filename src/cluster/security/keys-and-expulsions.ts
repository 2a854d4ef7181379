import { ByteReader, MalformedBytesError } from '../../base/util/byte-reader.ts';
import { ByteWriter } from '../../base/util/byte-writer.ts';
import { readNodeId } from '../swim/wire-fields.ts';
import {
  COVER_CHARACTERS,
  type Expulsion,
  MAX_FINGERPRINTS,
  MAX_KEPT_EXPULSIONS,
  MAX_REASON_CHARACTERS,
} from './expulsions.ts';
import { CLUSTER_ID_BYTES, GOSSIP_KEY_BYTES, type GossipKey, gossipKey, type Keyring, PHASES } from './keyring.ts';

/**
 * The gossip keys and the list of expelled nodes that one node sends to another. They travel only
 * in calls to verified nodes, and never in datagrams.
 */
export interface KeysAndExpulsions {
  /**
   * Undefined if the sender is joining and has no key yet, or if the receiver must not get a key.
   */
  readonly keys: Keyring | undefined;
  /** Milliseconds since the newest key was created. */
  readonly keyAgeMs: number;
  readonly expulsions: readonly Expulsion[];
}

export const NOTHING_TO_SHARE: KeysAndExpulsions = { keys: undefined, keyAgeMs: 0, expulsions: [] };

/**
 * Encodes the keys and expulsions with a length prefix, so that newer versions can append fields.
 */
export function writeKeysAndExpulsions(writer: ByteWriter, state: KeysAndExpulsions): void {
  const inner = new ByteWriter(256);
  writeKeys(inner, state);
  inner.writeVarint(state.expulsions.length);
  for (const expulsion of state.expulsions) writeExpulsion(inner, expulsion);
  writer.writeBytes(inner.take());
}

/**
 * Decodes what {@link writeKeysAndExpulsions} has written.
 * @throws MalformedBytesError for anything that no correct node writes.
 */
export function readKeysAndExpulsions(reader: ByteReader): KeysAndExpulsions {
  const inner = new ByteReader(reader.readBytesView());
  const { keys, keyAgeMs } = readKeys(inner);
  const count = inner.readCount(MIN_EXPULSION_BYTES);
  if (count > MAX_KEPT_EXPULSIONS)
    throw new MalformedBytesError(`${count} expulsions, at most ${MAX_KEPT_EXPULSIONS} are allowed`);
  const expulsions: Expulsion[] = [];
  for (let i = 0; i < count; i++) expulsions.push(readExpulsion(inner));
  return { keys, keyAgeMs, expulsions };
}

function writeKeys(writer: ByteWriter, { keys, keyAgeMs }: KeysAndExpulsions): void {
  writer.writeUint8(keys === undefined ? ABSENT : keys.isConfigured ? CONFIGURED : ROTATING);
  if (keys === undefined) return;
  writer.writeVarint(keys.generation);
  writer.writeUint8(PHASES.indexOf(keys.phase));
  writeKey(writer, keys.key);
  if (keys.previous !== undefined) writeKey(writer, keys.previous);
  writer.writeString(keys.madeFor);
  writer.writeString(keys.clusterId);
  writer.writeVarint(Math.min(MAX_COUNTER, Math.max(0, Math.floor(keyAgeMs))));
}

function readKeys(reader: ByteReader): Pick<KeysAndExpulsions, 'keys' | 'keyAgeMs'> {
  const keyKind = reader.readUint8();
  if (keyKind === ABSENT) return NOTHING_TO_SHARE;
  if (keyKind !== ROTATING && keyKind !== CONFIGURED)
    throw new MalformedBytesError(`expected gossip keys or none, got mark ${keyKind}`);
  const generation = readLimited(reader, 'generation of a gossip key', MAX_COUNTER);
  const phase = PHASES[reader.readUint8()];
  if (phase === undefined) throw new MalformedBytesError('the phase of a gossip key is unknown');
  const key = readKey(reader);
  const previous = phase === 'settled' ? undefined : readKey(reader);
  const madeFor = readText(reader, COVER_CHARACTERS);
  const clusterId = readText(reader, 2 * CLUSTER_ID_BYTES);
  return {
    keys: { clusterId, generation, phase, key, previous, madeFor, isConfigured: keyKind === CONFIGURED },
    keyAgeMs: reader.readVarint(),
  };
}

function writeKey(writer: ByteWriter, { id, secret }: GossipKey): void {
  writer.writeUint8(id);
  writer.writeRaw(secret);
}

function readKey(reader: ByteReader): GossipKey {
  const id = reader.readUint8();
  const key = gossipKey(Uint8Array.from(reader.readRawView(GOSSIP_KEY_BYTES)));
  // The id is derived from the secret. If this node used a wrong id, other nodes would drop its
  // datagrams as encrypted with an unknown key.
  if (key.id !== id) throw new MalformedBytesError(`the gossip key has id ${key.id}, not ${id}`);
  return key;
}

function writeExpulsion(writer: ByteWriter, expulsion: Expulsion): void {
  writer.writeString(expulsion.nodeId);
  writer.writeVarint(expulsion.version);
  writer.writeUint8((expulsion.isExpelled ? EXPELLED : 0) | (expulsion.isConfirmed ? CONFIRMED : 0));
  writer.writeString(expulsion.reason);
  writeTexts(writer, expulsion.fingerprints);
  writeTexts(writer, expulsion.shared);
}

function readExpulsion(reader: ByteReader): Expulsion {
  const nodeId = readNodeId(reader);
  const version = readLimited(reader, 'version of an expulsion', MAX_COUNTER);
  const flags = reader.readUint8();
  return {
    nodeId,
    version,
    isExpelled: (flags & EXPELLED) !== 0,
    isConfirmed: (flags & CONFIRMED) !== 0,
    reason: readText(reader, MAX_REASON_CHARACTERS),
    fingerprints: readFingerprints(reader),
    shared: readFingerprints(reader),
  };
}

function writeTexts(writer: ByteWriter, texts: readonly string[]): void {
  writer.writeVarint(texts.length);
  for (const text of texts) writer.writeString(text);
}

function readFingerprints(reader: ByteReader): readonly string[] {
  const count = reader.readCount();
  if (count > MAX_FINGERPRINTS)
    throw new MalformedBytesError(`${count} certificates of one node, at most ${MAX_FINGERPRINTS} are allowed`);
  return Array.from({ length: count }, () => readText(reader, MAX_FINGERPRINT_CHARACTERS));
}

function readText(reader: ByteReader, maxCharacters: number): string {
  const text = reader.readString();
  if (text.length > maxCharacters)
    throw new MalformedBytesError(`a text of ${text.length} characters, at most ${maxCharacters} are allowed`);
  return text;
}

function readLimited(reader: ByteReader, what: string, max: number): number {
  const value = reader.readVarint();
  if (value > max) throw new MalformedBytesError(`the ${what} is ${value}, at most ${max} is allowed`);
  return value;
}

const ABSENT = 0;
const ROTATING = 1;
const CONFIGURED = 2;

/** Flags of an expulsion. */
const EXPELLED = 1;
const CONFIRMED = 2;

/** The highest key generation or expulsion version that is accepted. */
const MAX_COUNTER: number = 2 ** 48;
const MIN_EXPULSION_BYTES = 7;
/** A SHA-256 fingerprint in colon-separated hexadecimal has 95 characters. */
const MAX_FINGERPRINT_CHARACTERS = 128;
