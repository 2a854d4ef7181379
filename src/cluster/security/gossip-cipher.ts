import { createCipheriv, createDecipheriv, hkdfSync, randomBytes } from 'node:crypto';
import { MAX_DATAGRAM_BYTES } from '../swim/settings.ts';
import { GOSSIP_KEY_BYTES, type GossipKey, isSameKey } from './keyring.ts';

/** Why a datagram was refused. A `notice` is meant for the cipher itself. */
export type CipherRefusal =
  | 'size'
  | 'version'
  | 'unknownKey'
  | 'notAuthentic'
  | 'replayed'
  | 'ownEcho'
  | 'tooManyUnknown'
  | 'notice';

/**
 * Encrypts and decrypts gossip datagrams with AES-256-GCM.
 *
 *     0        1       2          10         18            n - 16
 *     version  key id  session    counter    ciphertext …  tag
 *
 * `session` is 8 random bytes from the start of the sender. The key of a session is derived from
 * the gossip key, the cluster name and those bytes, and the counter is the nonce, so a nonce never
 * repeats, not even after a restart. Header and cluster name are authenticated. Replayed datagrams
 * are refused.
 *
 * Any holder of the gossip key can impersonate any member: see docs/internals/security-model.md.
 * With a high counter, it can make a member's real datagrams look replayed. Only that member can
 * tell the difference, so the receiver sends it a notice, and it begins a new session if the
 * counter was forged.
 */
export class GossipCipher {
  readonly #clusterName: string;
  readonly #aadSuffix: Buffer;
  /**
   * The keys in use first, then former ones. Those decrypt nothing, but if one is used again, its
   * datagrams must not be replayed.
   */
  #keys: InstalledKey[] = [];
  /** The keys in use: the first encrypts, all decrypt. */
  #opening: readonly InstalledKey[] = [];
  #session: Buffer = randomBytes(SESSION_BYTES);
  #ownKey: Buffer | undefined;
  #counter = 0;
  readonly #refusals: Partial<Record<CipherRefusal, number>> = {};
  /** Keys derived for unknown sessions in the current second: limits the cost of garbage. */
  #unknownTries = 0;
  #unknownSecond = 0;

  constructor(clusterName: string) {
    this.#clusterName = clusterName;
    this.#aadSuffix = Buffer.from(clusterName);
  }

  /** The key that encrypts. */
  get key(): GossipKey | undefined {
    return this.#opening[0]?.key;
  }

  /**
   * Encrypts with the first of these keys from now on, and decrypts with all of them, at most two.
   */
  use(keys: readonly GossipKey[]): void {
    const [sealing] = keys;
    if (sealing === undefined) return;
    const before = this.key;
    // A duplicate key would have its own replay windows, and accept each datagram twice.
    const different = keys.filter((key, i) => keys.findIndex((other) => isSameKey(other, key)) === i);
    const used = different.slice(0, OPENING_KEYS).map((key) => this.#remembered(key));
    this.#opening = used;
    this.#keys = [...used, ...this.#keys.filter((installed) => !used.includes(installed))].slice(
      0,
      MAX_REMEMBERED_KEYS,
    );
    if (!before || !isSameKey(before, sealing))
      this.#ownKey = deriveSessionKey(sealing, this.#clusterName, this.#session);
  }

  #remembered(key: GossipKey): InstalledKey {
    return this.#keys.find((installed) => isSameKey(installed.key, key)) ?? { key, sessions: new Map() };
  }

  /** Encrypts a datagram; undefined without a key. */
  seal(plaintext: Uint8Array): Buffer | undefined {
    return this.#seal(VERSION, plaintext);
  }

  /**
   * The notice for the sender of a datagram that was refused as `replayed`: its session and the
   * highest counter seen. Undefined for a mere duplicate.
   */
  sealNotice(packet: Uint8Array): Buffer | undefined {
    const body = Buffer.from(packet.subarray(2, HEADER_BYTES));
    const name = body.toString('latin1', 0, SESSION_BYTES);
    const highest = Math.max(...this.#opening.map(({ sessions }) => sessions.get(name)?.window.highest ?? -1));
    if (highest - Number(body.readBigUInt64LE(SESSION_BYTES)) < WINDOW) return undefined;
    body.writeBigUInt64LE(BigInt(Math.min(highest, Number.MAX_SAFE_INTEGER)), SESSION_BYTES);
    return this.#seal(NOTICE, body);
  }

  #seal(version: number, plaintext: Uint8Array): Buffer | undefined {
    const { key } = this;
    if (!key || !this.#ownKey) return undefined;
    const header = Buffer.allocUnsafe(HEADER_BYTES);
    header[0] = version;
    header[1] = key.id;
    this.#session.copy(header, 2);
    header.writeBigUInt64LE(BigInt(this.#counter++), 10);
    const cipher = createCipheriv('aes-256-gcm', this.#ownKey, nonceOf(header));
    cipher.setAAD(Buffer.concat([header, this.#aadSuffix]));
    const body = cipher.update(plaintext);
    cipher.final();
    return Buffer.concat([header, body, cipher.getAuthTag()]);
  }

  /** Counts of refused datagrams. */
  get refusals(): Readonly<Partial<Record<CipherRefusal, number>>> {
    return this.#refusals;
  }

  /** Decrypts a datagram, or returns why it was refused. `now` is in milliseconds. */
  open(packet: Uint8Array, now: number): Buffer | CipherRefusal {
    const outcome = this.#open(packet, now);
    if (typeof outcome === 'string') this.#refusals[outcome] = (this.#refusals[outcome] ?? 0) + 1;
    return outcome;
  }

  #open(packet: Uint8Array, now: number): Buffer | CipherRefusal {
    // Node.js hands over 32 datagrams in a row, and those of 64 KB can take 6 ms each to read.
    if (packet.length < OVERHEAD_BYTES || packet.length > OVERHEAD_BYTES + MAX_DATAGRAM_BYTES) return 'size';
    if (packet[0] !== VERSION && packet[0] !== NOTICE) return 'version';
    const bytes = Buffer.from(packet.buffer, packet.byteOffset, packet.byteLength);
    if (bytes.subarray(2, 2 + SESSION_BYTES).equals(this.#session)) return 'ownEcho';
    let refusal: CipherRefusal = 'unknownKey';
    // Two keys may share an id, so try both.
    for (const installed of this.#opening) {
      if (installed.key.id !== packet[1]) continue;
      const outcome = this.#openWith(installed, bytes, now);
      if (typeof outcome !== 'string' || outcome === 'notice') return outcome;
      refusal = outcome;
    }
    return refusal;
  }

  #openWith(installed: InstalledKey, bytes: Buffer, now: number): Buffer | CipherRefusal {
    const name = bytes.toString('latin1', 2, 2 + SESSION_BYTES);
    const counter = Number(bytes.readBigUInt64LE(10));
    let session = installed.sessions.get(name);
    if (!session) {
      // After a rotation all sessions are new to the key, and garbage must not use up their tries.
      const isKnown = this.#keys.some(({ sessions }) => sessions.has(name));
      if (!isKnown && !this.#mayTryUnknown(now)) return 'tooManyUnknown';
      const key = deriveSessionKey(installed.key, this.#clusterName, bytes.subarray(2, 2 + SESSION_BYTES));
      session = { key, window: new ReplayWindow() };
      // At once, so that forged datagrams of a known session cost only one derivation.
      if (isKnown) remember(installed.sessions, name, session);
    }
    // The counter of a notice's sender may be forged too, and a replayed notice does nothing.
    const isNotice = bytes[0] === NOTICE;
    if (!isNotice && !session.window.isFresh(counter)) return 'replayed';
    const plaintext = this.#decrypt(bytes, session.key);
    if (!plaintext) return 'notAuthentic';
    if (isNotice) return this.#hearNotice(plaintext);
    session.window.accept(counter);
    remember(installed.sessions, name, session);
    return plaintext;
  }

  #hearNotice(body: Buffer): 'notice' {
    const isOwn = body.length >= NOTICE_BYTES && body.subarray(0, SESSION_BYTES).equals(this.#session);
    if (this.key && isOwn && body.readBigUInt64LE(SESSION_BYTES) >= this.#counter) {
      this.#session = randomBytes(SESSION_BYTES);
      this.#ownKey = deriveSessionKey(this.key, this.#clusterName, this.#session);
    }
    return 'notice';
  }

  #decrypt(bytes: Buffer, key: Buffer): Buffer | undefined {
    const header = bytes.subarray(0, HEADER_BYTES);
    const decipher = createDecipheriv('aes-256-gcm', key, nonceOf(header));
    decipher.setAAD(Buffer.concat([header, this.#aadSuffix]));
    decipher.setAuthTag(bytes.subarray(bytes.length - TAG_BYTES));
    const plaintext = decipher.update(bytes.subarray(HEADER_BYTES, bytes.length - TAG_BYTES));
    try {
      decipher.final();
      return plaintext;
    } catch {
      // This is how Node.js reports a wrong tag.
      return undefined;
    }
  }

  #mayTryUnknown(now: number): boolean {
    const second = Math.floor(now / 1000);
    if (second !== this.#unknownSecond) {
      this.#unknownSecond = second;
      this.#unknownTries = 0;
    }
    return this.#unknownTries++ < MAX_UNKNOWN_PER_SECOND;
  }
}

/** A key with the sessions that used it, least recently used first. */
interface InstalledKey {
  readonly key: GossipKey;
  readonly sessions: Map<string, Session>;
}

interface Session {
  readonly key: Buffer;
  readonly window: ReplayWindow;
}

function remember(sessions: Map<string, Session>, name: string, session: Session): void {
  sessions.delete(name);
  sessions.set(name, session);
  if (sessions.size <= MAX_SESSIONS) return;
  const oldest = sessions.keys().next();
  if (!oldest.done) sessions.delete(oldest.value);
}

/** RFC 5869. Each session has its own key, so a counter is enough as nonce. */
function deriveSessionKey(key: GossipKey, clusterName: string, session: Uint8Array): Buffer {
  const info = Buffer.concat([Buffer.from('rpcnet gossip 1'), session]);
  return Buffer.from(hkdfSync('sha256', key.secret, Buffer.from(clusterName), info, GOSSIP_KEY_BYTES));
}

function nonceOf(header: Buffer): Buffer {
  const nonce = Buffer.alloc(12);
  header.copy(nonce, 4, 10, 18);
  return nonce;
}

const VERSION = 1;
/** In place of the version. */
const NOTICE = 0x81;
const NOTICE_BYTES = 16;
const SESSION_BYTES = 8;
const HEADER_BYTES = 18;
const TAG_BYTES = 16;

/** Bytes that encryption adds to a datagram. */
export const OVERHEAD_BYTES: number = HEADER_BYTES + TAG_BYTES;

const OPENING_KEYS = 2;
const MAX_REMEMBERED_KEYS = 4;
/** More than a cluster has members, so that only sessions of past lives are forgotten. */
const MAX_SESSIONS = 20_000;
const MAX_UNKNOWN_PER_SECOND = 2_000;

/**
 * The last 1024 counters of a sender that were seen, as in RFC 6479: a ring of bits, cleared a word
 * at a time. Older counters count as seen.
 *
 * The ring is allocated when a second counter of one window arrives. In a large cluster most
 * senders never need it.
 */
export class ReplayWindow {
  #words: Uint32Array | undefined;
  /** The highest counter seen; -1 before the first. */
  #highest = -1;

  get highest(): number {
    return this.#highest;
  }

  /** Whether a datagram with this counter may be accepted. */
  isFresh(counter: number): boolean {
    if (counter > this.#highest) return true;
    if (this.#highest - counter >= WINDOW) return false;
    if (this.#words === undefined) return counter !== this.#highest;
    return ((this.#words[wordOf(counter)] as number) & bitOf(counter)) === 0;
  }

  /** Marks the counter of an authentic datagram as seen. */
  accept(counter: number): void {
    if (this.#highest === -1 || counter - this.#highest >= WINDOW) {
      this.#words = undefined;
      this.#highest = counter;
      return;
    }
    this.#words ??= ringWith(this.#highest);
    const words = this.#words;
    if (counter > this.#highest) {
      const from = Math.floor(this.#highest / 32);
      const steps = Math.floor(counter / 32) - from;
      for (let i = 1; i <= steps; i++) words[(from + i) % WORDS] = 0;
      this.#highest = counter;
    }
    words[wordOf(counter)] = (words[wordOf(counter)] as number) | bitOf(counter);
  }
}

function ringWith(counter: number): Uint32Array {
  const words = new Uint32Array(WORDS);
  words[wordOf(counter)] = bitOf(counter);
  return words;
}

function wordOf(counter: number): number {
  return Math.floor(counter / 32) % WORDS;
}

function bitOf(counter: number): number {
  return 1 << (counter % 32);
}

const WINDOW = 1024;
/** One more than the window has, because whole words are cleared. */
const WORDS = WINDOW / 32 + 1;
