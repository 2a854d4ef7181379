import { ByteReader, MalformedBytesError } from '../../base/util/byte-reader.ts';
import { ByteWriter } from '../../base/util/byte-writer.ts';
import { readNodeId } from '../../gossip/swim/wire-fields.ts';
import {
  CLUSTER_ID_BYTES,
  GOSSIP_KEY_BYTES,
  type GossipKey,
  gossipKey,
  type Keyring,
  PHASES,
} from '../settings/keyring.ts';
import {
  COVER_CHARACTERS,
  type Expulsion,
  MAX_FINGERPRINTS,
  MAX_KEPT_EXPULSIONS,
  MAX_REASON_CHARACTERS,
} from './expulsions.ts';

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
  const sectionWriter = new ByteWriter(256);
  writeKeys(sectionWriter, state);
  sectionWriter.writeVarint(state.expulsions.length);
  for (const expulsion of state.expulsions) writeExpulsion(sectionWriter, expulsion);
  writer.writeBytes(sectionWriter.take());
}

/**
 * Decodes what {@link writeKeysAndExpulsions} has written.
 * @throws MalformedBytesError for anything that no correct node writes.
 */
export function readKeysAndExpulsions(reader: ByteReader): KeysAndExpulsions {
  const sectionReader = new ByteReader(reader.readBytesView());
  const { keys, keyAgeMs } = readKeys(sectionReader);
  const expulsionCount = sectionReader.readCount(MIN_EXPULSION_BYTES);
  if (expulsionCount > MAX_KEPT_EXPULSIONS)
    throw new MalformedBytesError(`${expulsionCount} expulsions, at most ${MAX_KEPT_EXPULSIONS} are allowed`);
  const expulsions: Expulsion[] = [];
  for (let i = 0; i < expulsionCount; i++) expulsions.push(readExpulsion(sectionReader));
  return { keys, keyAgeMs, expulsions };
}

function writeKeys(writer: ByteWriter, { keys, keyAgeMs }: KeysAndExpulsions): void {
  writer.writeUint8(keys === undefined ? KEY_KIND_ABSENT : keys.isConfigured ? KEY_KIND_CONFIGURED : KEY_KIND_ROTATING);
  if (keys === undefined) return;
  writer.writeVarint(keys.generation);
  writer.writeUint8(PHASES.indexOf(keys.phase));
  writeKey(writer, keys.key);
  if (keys.previous !== undefined) writeKey(writer, keys.previous);
  writer.writeString(keys.madeFor);
  writer.writeString(keys.clusterId);
  writer.writeVarint(Math.min(MAX_VERSION_COUNTER, Math.max(0, Math.floor(keyAgeMs))));
}

function readKeys(reader: ByteReader): Pick<KeysAndExpulsions, 'keys' | 'keyAgeMs'> {
  const keyKind = reader.readUint8();
  if (keyKind === KEY_KIND_ABSENT) return NOTHING_TO_SHARE;
  if (keyKind !== KEY_KIND_ROTATING && keyKind !== KEY_KIND_CONFIGURED)
    throw new MalformedBytesError(`expected gossip keys or none, got mark ${keyKind}`);
  const generation = readBoundedNumber(reader, 'generation of a gossip key', MAX_VERSION_COUNTER);
  const phase = PHASES[reader.readUint8()];
  if (phase === undefined) throw new MalformedBytesError('the phase of a gossip key is unknown');
  const key = readKey(reader);
  const previousKey = phase === 'settled' ? undefined : readKey(reader);
  const expulsionsHash = readBoundedString(reader, COVER_CHARACTERS);
  const clusterId = readBoundedString(reader, 2 * CLUSTER_ID_BYTES);
  return {
    keys: {
      clusterId,
      generation,
      phase,
      key,
      previous: previousKey,
      madeFor: expulsionsHash,
      isConfigured: keyKind === KEY_KIND_CONFIGURED,
    },
    keyAgeMs: reader.readVarint(),
  };
}

function writeKey(writer: ByteWriter, { id, secret }: GossipKey): void {
  writer.writeUint8(id);
  writer.writeRaw(secret);
}

function readKey(reader: ByteReader): GossipKey {
  const keyId = reader.readUint8();
  const key = gossipKey(Uint8Array.from(reader.readRawView(GOSSIP_KEY_BYTES)));
  // The id is derived from the secret. If this node used a wrong id, other nodes would drop its
  // datagrams as encrypted with an unknown key.
  if (key.id !== keyId) throw new MalformedBytesError(`the gossip key has id ${key.id}, not ${keyId}`);
  return key;
}

function writeExpulsion(writer: ByteWriter, expulsion: Expulsion): void {
  writer.writeString(expulsion.nodeId);
  writer.writeVarint(expulsion.version);
  writer.writeUint8((expulsion.isExpelled ? EXPELLED_FLAG : 0) | (expulsion.isConfirmed ? CONFIRMED_FLAG : 0));
  writer.writeString(expulsion.reason);
  writeStringList(writer, expulsion.fingerprints);
  writeStringList(writer, expulsion.shared);
}

function readExpulsion(reader: ByteReader): Expulsion {
  const nodeId = readNodeId(reader);
  const version = readBoundedNumber(reader, 'version of an expulsion', MAX_VERSION_COUNTER);
  const flags = reader.readUint8();
  return {
    nodeId,
    version,
    isExpelled: (flags & EXPELLED_FLAG) !== 0,
    isConfirmed: (flags & CONFIRMED_FLAG) !== 0,
    reason: readBoundedString(reader, MAX_REASON_CHARACTERS),
    fingerprints: readFingerprints(reader),
    shared: readFingerprints(reader),
  };
}

function writeStringList(writer: ByteWriter, texts: readonly string[]): void {
  writer.writeVarint(texts.length);
  for (const text of texts) writer.writeString(text);
}

function readFingerprints(reader: ByteReader): readonly string[] {
  const fingerprintCount = reader.readCount();
  if (fingerprintCount > MAX_FINGERPRINTS)
    throw new MalformedBytesError(
      `${fingerprintCount} certificates of one node, at most ${MAX_FINGERPRINTS} are allowed`,
    );
  return Array.from({ length: fingerprintCount }, () => readBoundedString(reader, MAX_FINGERPRINT_CHARACTERS));
}

function readBoundedString(reader: ByteReader, maxCharacters: number): string {
  const text = reader.readString();
  if (text.length > maxCharacters)
    throw new MalformedBytesError(`a text of ${text.length} characters, at most ${maxCharacters} are allowed`);
  return text;
}

function readBoundedNumber(reader: ByteReader, what: string, max: number): number {
  const value = reader.readVarint();
  if (value > max) throw new MalformedBytesError(`the ${what} is ${value}, at most ${max} is allowed`);
  return value;
}

const KEY_KIND_ABSENT = 0;
const KEY_KIND_ROTATING = 1;
const KEY_KIND_CONFIGURED = 2;

const EXPELLED_FLAG = 1;
const CONFIRMED_FLAG = 2;

/** The highest key generation or expulsion version that is accepted. */
const MAX_VERSION_COUNTER: number = 2 ** 48;
const MIN_EXPULSION_BYTES = 7;
/** A SHA-256 fingerprint in colon-separated hexadecimal has 95 characters. */
const MAX_FINGERPRINT_CHARACTERS = 128;
