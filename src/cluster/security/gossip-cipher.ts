import { createCipheriv, createDecipheriv, hkdfSync, randomBytes } from 'node:crypto';
import { MAX_DATAGRAM_BYTES } from '../swim/settings.ts';
import { GOSSIP_KEY_BYTES, type GossipKey, isSameKey } from './keyring.ts';

/**
 * Why a datagram was not passed on to gossip. A `notice` is not an error, but a control message
 * that the cipher has handled itself.
 */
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
 * Encrypts and decrypts gossip datagrams with AES-256-GCM, and rejects replays.
 *
 *     0        1       2          10         18            n - 16
 *     version  key id  session    counter    ciphertext …  tag
 *
 * `session` is 8 random bytes that the sender chooses when it starts. The key of a session is
 * derived from the gossip key, the cluster name and those bytes. The counter is the nonce, so a
 * nonce never repeats for a key, not even after a restart. The header and the cluster name are
 * authenticated.
 *
 * Any holder of the gossip key can impersonate any member: see docs/internals/security-model.md. By
 * forging a high counter, an attacker can make a member's real datagrams look like replays. Only
 * that member knows its real counter. So the receiver sends the member a *notice* with the highest
 * counter seen, and the member starts a new session if it has never used that counter.
 */
export class GossipCipher {
  readonly #clusterName: string;
  readonly #aadSuffix: Buffer;
  /**
   * The keys in use, followed by former keys. A former key decrypts nothing. Its replay windows are
   * kept, so that old datagrams cannot be replayed if the key comes into use again.
   */
  #keys: InstalledKey[] = [];
  /** The keys in use. The first key encrypts, and all of them decrypt. */
  #activeKeys: readonly InstalledKey[] = [];
  #session: Buffer = randomBytes(SESSION_BYTES);
  #sessionKey: Buffer | undefined;
  #counter = 0;
  readonly #refusals: Partial<Record<CipherRefusal, number>> = {};
  /**
   * How many keys were derived for unknown sessions in the current second. This is limited, because
   * any garbage datagram can cause a derivation.
   */
  #unknownTries = 0;
  #unknownSecond = 0;

  constructor(clusterName: string) {
    this.#clusterName = clusterName;
    this.#aadSuffix = Buffer.from(clusterName);
  }

  /** The key that encrypts. */
  get key(): GossipKey | undefined {
    return this.#activeKeys[0]?.key;
  }

  /** From now on, encrypts with the first of these keys and decrypts with the first two. */
  use(keys: readonly GossipKey[]): void {
    const [sealing] = keys;
    if (sealing === undefined) return;
    const before = this.key;
    // A duplicate key would have its own replay windows, and accept each datagram twice.
    const different = keys.filter((key, i) => keys.findIndex((other) => isSameKey(other, key)) === i);
    const used = different.slice(0, MAX_ACTIVE_KEYS).map((key) => this.#findOrInstall(key));
    this.#activeKeys = used;
    this.#keys = [...used, ...this.#keys.filter((installed) => !used.includes(installed))].slice(
      0,
      MAX_REMEMBERED_KEYS,
    );
    if (!before || !isSameKey(before, sealing))
      this.#sessionKey = deriveSessionKey(sealing, this.#clusterName, this.#session);
  }

  #findOrInstall(key: GossipKey): InstalledKey {
    return this.#keys.find((installed) => isSameKey(installed.key, key)) ?? { key, sessions: new Map() };
  }

  /** Encrypts a datagram. Returns undefined if there is no key yet. */
  seal(plaintext: Uint8Array): Buffer | undefined {
    return this.#seal(VERSION, plaintext);
  }

  /**
   * Creates the message that tells a sender that its datagram was refused as `replayed`. The
   * message has the sender's session and the highest counter seen. Returns undefined if the
   * datagram is just a recent duplicate.
   */
  sealNotice(packet: Uint8Array): Buffer | undefined {
    const body = Buffer.from(packet.subarray(2, HEADER_BYTES));
    const name = body.toString('latin1', 0, SESSION_BYTES);
    const highest = Math.max(...this.#activeKeys.map(({ sessions }) => sessions.get(name)?.window.highest ?? -1));
    if (highest - Number(body.readBigUInt64LE(SESSION_BYTES)) < WINDOW) return undefined;
    body.writeBigUInt64LE(BigInt(Math.min(highest, Number.MAX_SAFE_INTEGER)), SESSION_BYTES);
    return this.#seal(NOTICE, body);
  }

  #seal(version: number, plaintext: Uint8Array): Buffer | undefined {
    const { key } = this;
    if (!key || !this.#sessionKey) return undefined;
    const header = Buffer.allocUnsafe(HEADER_BYTES);
    header[0] = version;
    header[1] = key.id;
    this.#session.copy(header, 2);
    header.writeBigUInt64LE(BigInt(this.#counter++), 10);
    const cipher = createCipheriv('aes-256-gcm', this.#sessionKey, nonceOf(header));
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
    // Check the size first. Node.js delivers up to 32 datagrams in a row, and a datagram of 64 KB
    // can take 6 ms to process.
    if (packet.length < OVERHEAD_BYTES || packet.length > OVERHEAD_BYTES + MAX_DATAGRAM_BYTES) return 'size';
    if (packet[0] !== VERSION && packet[0] !== NOTICE) return 'version';
    const bytes = Buffer.from(packet.buffer, packet.byteOffset, packet.byteLength);
    if (bytes.subarray(2, 2 + SESSION_BYTES).equals(this.#session)) return 'ownEcho';
    let refusal: CipherRefusal = 'unknownKey';
    // Two keys may share an id, so try both.
    for (const installed of this.#activeKeys) {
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
      // After a key rotation, every session is unknown to the new key. Sessions that are known from
      // an earlier key bypass the rate limit, so that a flood of garbage cannot lock them out.
      const isKnown = this.#keys.some(({ sessions }) => sessions.has(name));
      if (!isKnown && !this.#mayTryUnknown(now)) return 'tooManyUnknown';
      const key = deriveSessionKey(installed.key, this.#clusterName, bytes.subarray(2, 2 + SESSION_BYTES));
      session = { key, window: new ReplayWindow() };
      // Store the session before authenticating, so that forged datagrams of a known session cost
      // only one key derivation.
      if (isKnown) remember(installed.sessions, name, session);
    }
    // Skip the replay check for a notice, which reports a forged counter. The counter of the
    // notice's own sender may have been forged too, and replaying a notice has no effect.
    const isNotice = bytes[0] === NOTICE;
    if (!isNotice && !session.window.isFresh(counter)) return 'replayed';
    const plaintext = this.#decrypt(bytes, session.key);
    if (!plaintext) return 'notAuthentic';
    if (isNotice) return this.#handleNotice(plaintext);
    session.window.accept(counter);
    remember(installed.sessions, name, session);
    return plaintext;
  }

  #handleNotice(body: Buffer): 'notice' {
    const isOwn = body.length >= NOTICE_BYTES && body.subarray(0, SESSION_BYTES).equals(this.#session);
    if (this.key && isOwn && body.readBigUInt64LE(SESSION_BYTES) >= this.#counter) {
      this.#session = randomBytes(SESSION_BYTES);
      this.#sessionKey = deriveSessionKey(this.key, this.#clusterName, this.#session);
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
      // `final` throws if the authentication tag is wrong.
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

/**
 * Derives a session's key with HKDF (RFC 5869). Each session has its own key, so a counter is a
 * safe nonce.
 */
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
/**
 * The first byte of a control message that reports a replayed counter. A gossip datagram has its
 * version there.
 */
const NOTICE = 0x81;
const NOTICE_BYTES = 16;
const SESSION_BYTES = 8;
const HEADER_BYTES = 18;
const TAG_BYTES = 16;

/** Bytes that encryption adds to a datagram. */
export const OVERHEAD_BYTES: number = HEADER_BYTES + TAG_BYTES;

const MAX_ACTIVE_KEYS = 2;
const MAX_REMEMBERED_KEYS = 4;
/**
 * The most sessions per key. This exceeds the size of a cluster, so that only sessions of former
 * processes are forgotten.
 */
const MAX_SESSIONS = 20_000;
const MAX_UNKNOWN_PER_SECOND = 2_000;

/**
 * An anti-replay window as in RFC 6479. It tracks which of a sender's last 1024 counters were seen,
 * in a ring of bits that is cleared a word at a time. Older counters count as seen.
 *
 * The ring is allocated only when a second counter within the window arrives. In a large cluster,
 * most senders never need it.
 */
export class ReplayWindow {
  #words: Uint32Array | undefined;
  /** The highest counter seen, or -1 before the first datagram. */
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
/** The ring has one word more than the window needs, because whole words are cleared at a time. */
const WORDS = WINDOW / 32 + 1;
