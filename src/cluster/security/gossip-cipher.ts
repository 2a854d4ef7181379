import { createCipheriv, createDecipheriv, hkdfSync, randomBytes } from 'node:crypto';
import { keepRecent } from '../../base/util/lists.ts';
import { MAX_DATAGRAM_BYTES } from '../../gossip/swim/settings.ts';
import { GOSSIP_KEY_BYTES, type GossipKey, isSameKey } from '../settings/keyring.ts';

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
  #installedKeys: InstalledKey[] = [];
  /** The keys in use. The first key encrypts, and all of them decrypt. */
  #activeKeys: readonly InstalledKey[] = [];
  #sessionId: Buffer = randomBytes(SESSION_ID_BYTES);
  #sessionKey: Buffer | undefined;
  #packetCounter = 0;
  readonly #refusalCounts: Partial<Record<CipherRefusal, number>> = {};
  /**
   * How many keys were derived for unknown sessions in the current second. This is limited, because
   * any garbage datagram can cause a derivation.
   */
  #unknownSessionTries = 0;
  #unknownTriesSecond = 0;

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
    const [sealingKey] = keys;
    if (sealingKey === undefined) return;
    const previousKey = this.key;
    // A duplicate key would have its own replay windows, and accept each datagram twice.
    const distinctKeys = keys.filter((key, i) => keys.findIndex((other) => isSameKey(other, key)) === i);
    const keysInUse = distinctKeys.slice(0, MAX_ACTIVE_KEYS).map((key) => this.#findOrInstall(key));
    this.#activeKeys = keysInUse;
    this.#installedKeys = [
      ...keysInUse,
      ...this.#installedKeys.filter((installed) => !keysInUse.includes(installed)),
    ].slice(0, MAX_REMEMBERED_KEYS);
    if (!previousKey || !isSameKey(previousKey, sealingKey))
      this.#sessionKey = deriveSessionKey(sealingKey, this.#clusterName, this.#sessionId);
  }

  #findOrInstall(key: GossipKey): InstalledKey {
    return this.#installedKeys.find((installed) => isSameKey(installed.key, key)) ?? { key, sessions: new Map() };
  }

  /** Encrypts a datagram. Returns undefined if there is no key yet. */
  seal(plaintext: Uint8Array): Buffer | undefined {
    return this.#sealPacket(PACKET_VERSION, plaintext);
  }

  /**
   * Creates the message that tells a sender that its datagram was refused as `replayed`. The
   * message has the sender's session and the highest counter seen. Returns undefined if the
   * datagram is just a recent duplicate.
   */
  sealNotice(packet: Uint8Array): Buffer | undefined {
    const noticeBody = Buffer.from(packet.subarray(2, HEADER_BYTES));
    const sessionName = noticeBody.toString('latin1', 0, SESSION_ID_BYTES);
    const highestCounter = Math.max(
      ...this.#activeKeys.map(({ sessions }) => sessions.get(sessionName)?.window.highest ?? -1),
    );
    if (highestCounter - Number(noticeBody.readBigUInt64LE(SESSION_ID_BYTES)) < REPLAY_WINDOW_SIZE) return undefined;
    noticeBody.writeBigUInt64LE(BigInt(Math.min(highestCounter, Number.MAX_SAFE_INTEGER)), SESSION_ID_BYTES);
    return this.#sealPacket(REPLAY_NOTICE_MARKER, noticeBody);
  }

  #sealPacket(version: number, plaintext: Uint8Array): Buffer | undefined {
    const { key } = this;
    if (!key || !this.#sessionKey) return undefined;
    const header = Buffer.allocUnsafe(HEADER_BYTES);
    header[0] = version;
    header[1] = key.id;
    this.#sessionId.copy(header, 2);
    header.writeBigUInt64LE(BigInt(this.#packetCounter++), 10);
    const cipher = createCipheriv('aes-256-gcm', this.#sessionKey, nonceOf(header));
    cipher.setAAD(Buffer.concat([header, this.#aadSuffix]));
    const ciphertext = cipher.update(plaintext);
    cipher.final();
    return Buffer.concat([header, ciphertext, cipher.getAuthTag()]);
  }

  /** Counts of refused datagrams. */
  get refusals(): Readonly<Partial<Record<CipherRefusal, number>>> {
    return this.#refusalCounts;
  }

  /** Decrypts a datagram, or returns why it was refused. `now` is in milliseconds. */
  open(packet: Uint8Array, now: number): Buffer | CipherRefusal {
    const outcome = this.#openPacket(packet, now);
    if (typeof outcome === 'string') this.#refusalCounts[outcome] = (this.#refusalCounts[outcome] ?? 0) + 1;
    return outcome;
  }

  #openPacket(packet: Uint8Array, now: number): Buffer | CipherRefusal {
    // Check the size first. Node.js delivers up to 32 datagrams in a row, and a datagram of 64 KB
    // can take 6 ms to process.
    if (packet.length < OVERHEAD_BYTES || packet.length > OVERHEAD_BYTES + MAX_DATAGRAM_BYTES) return 'size';
    if (packet[0] !== PACKET_VERSION && packet[0] !== REPLAY_NOTICE_MARKER) return 'version';
    const packetBytes = Buffer.from(packet.buffer, packet.byteOffset, packet.byteLength);
    if (packetBytes.subarray(2, 2 + SESSION_ID_BYTES).equals(this.#sessionId)) return 'ownEcho';
    let refusal: CipherRefusal = 'unknownKey';
    // Two keys may share an id, so try both.
    for (const installedKey of this.#activeKeys) {
      if (installedKey.key.id !== packet[1]) continue;
      const outcome = this.#openWithKey(installedKey, packetBytes, now);
      if (typeof outcome !== 'string' || outcome === 'notice') return outcome;
      refusal = outcome;
    }
    return refusal;
  }

  #openWithKey(installed: InstalledKey, bytes: Buffer, now: number): Buffer | CipherRefusal {
    const sessionName = bytes.toString('latin1', 2, 2 + SESSION_ID_BYTES);
    const packetCounter = Number(bytes.readBigUInt64LE(10));
    let session = installed.sessions.get(sessionName);
    if (!session) {
      // After a key rotation, every session is unknown to the new key. Sessions that are known from
      // an earlier key bypass the rate limit, so that a flood of garbage cannot lock them out.
      const isKnownSession = this.#installedKeys.some(({ sessions }) => sessions.has(sessionName));
      if (!isKnownSession && !this.#mayTryUnknown(now)) return 'tooManyUnknown';
      const key = deriveSessionKey(installed.key, this.#clusterName, bytes.subarray(2, 2 + SESSION_ID_BYTES));
      session = { key, window: new ReplayWindow() };
      // Store the session before authenticating, so that forged datagrams of a known session cost
      // only one key derivation.
      if (isKnownSession) rememberSession(installed.sessions, sessionName, session);
    }
    // A notice tells this node that an attacker may have forged its counter. Skip the replay check
    // for notices: the attacker may have forged the sender's counter too, and the notice would then
    // look like a replay. Skipping is safe, because a replayed notice has no effect.
    const isReplayNotice = bytes[0] === REPLAY_NOTICE_MARKER;
    if (!isReplayNotice && !session.window.isFresh(packetCounter)) return 'replayed';
    const plaintext = this.#decrypt(bytes, session.key);
    if (!plaintext) return 'notAuthentic';
    if (isReplayNotice) return this.#handleNotice(plaintext);
    session.window.accept(packetCounter);
    rememberSession(installed.sessions, sessionName, session);
    return plaintext;
  }

  #handleNotice(body: Buffer): 'notice' {
    const isOwnSession =
      body.length >= REPLAY_NOTICE_BYTES && body.subarray(0, SESSION_ID_BYTES).equals(this.#sessionId);
    if (this.key && isOwnSession && body.readBigUInt64LE(SESSION_ID_BYTES) >= this.#packetCounter) {
      this.#sessionId = randomBytes(SESSION_ID_BYTES);
      this.#sessionKey = deriveSessionKey(this.key, this.#clusterName, this.#sessionId);
    }
    return 'notice';
  }

  #decrypt(bytes: Buffer, key: Buffer): Buffer | undefined {
    const header = bytes.subarray(0, HEADER_BYTES);
    const decipher = createDecipheriv('aes-256-gcm', key, nonceOf(header));
    decipher.setAAD(Buffer.concat([header, this.#aadSuffix]));
    decipher.setAuthTag(bytes.subarray(bytes.length - AUTH_TAG_BYTES));
    const plaintext = decipher.update(bytes.subarray(HEADER_BYTES, bytes.length - AUTH_TAG_BYTES));
    try {
      decipher.final();
      return plaintext;
    } catch {
      // `final` throws if the authentication tag is wrong.
      return undefined;
    }
  }

  #mayTryUnknown(now: number): boolean {
    const currentSecond = Math.floor(now / 1000);
    if (currentSecond !== this.#unknownTriesSecond) {
      this.#unknownTriesSecond = currentSecond;
      this.#unknownSessionTries = 0;
    }
    return this.#unknownSessionTries++ < MAX_UNKNOWN_PER_SECOND;
  }
}

/** A key with the sessions that used it, least recently used first. */
interface InstalledKey {
  readonly key: GossipKey;
  readonly sessions: Map<string, CipherSession>;
}

interface CipherSession {
  readonly key: Buffer;
  readonly window: ReplayWindow;
}

function rememberSession(sessions: Map<string, CipherSession>, sessionName: string, session: CipherSession): void {
  keepRecent(sessions, { key: sessionName, value: session, limit: MAX_SESSIONS });
}

/**
 * Derives a session's key with HKDF (RFC 5869). Each session has its own key, so a counter is a
 * safe nonce.
 */
function deriveSessionKey(key: GossipKey, clusterName: string, session: Uint8Array): Buffer {
  const hkdfInfo = Buffer.concat([Buffer.from('rpcnet gossip 1'), session]);
  return Buffer.from(hkdfSync('sha256', key.secret, Buffer.from(clusterName), hkdfInfo, GOSSIP_KEY_BYTES));
}

function nonceOf(header: Buffer): Buffer {
  const nonce = Buffer.alloc(12);
  header.copy(nonce, 4, 10, 18);
  return nonce;
}

const PACKET_VERSION = 1;
/**
 * The first byte of a control message that reports a replayed counter. A gossip datagram has its
 * version there.
 */
const REPLAY_NOTICE_MARKER = 0x81;
const REPLAY_NOTICE_BYTES = 16;
const SESSION_ID_BYTES = 8;
const HEADER_BYTES = 18;
const AUTH_TAG_BYTES = 16;

/** Bytes that encryption adds to a datagram. */
export const OVERHEAD_BYTES: number = HEADER_BYTES + AUTH_TAG_BYTES;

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
  #seenBitmap: Uint32Array | undefined;
  /** The highest counter seen, or -1 before the first datagram. */
  #highestCounter = -1;

  get highest(): number {
    return this.#highestCounter;
  }

  /** Whether a datagram with this counter may be accepted. */
  isFresh(counter: number): boolean {
    if (counter > this.#highestCounter) return true;
    if (this.#highestCounter - counter >= REPLAY_WINDOW_SIZE) return false;
    if (this.#seenBitmap === undefined) return counter !== this.#highestCounter;
    return ((this.#seenBitmap[wordIndexOf(counter)] as number) & bitMaskOf(counter)) === 0;
  }

  /** Marks the counter of an authentic datagram as seen. */
  accept(counter: number): void {
    if (this.#highestCounter === -1 || counter - this.#highestCounter >= REPLAY_WINDOW_SIZE) {
      this.#seenBitmap = undefined;
      this.#highestCounter = counter;
      return;
    }
    this.#seenBitmap ??= bitmapWithCounter(this.#highestCounter);
    const seenBitmap = this.#seenBitmap;
    if (counter > this.#highestCounter) {
      const highestWordIndex = Math.floor(this.#highestCounter / 32);
      const wordsToAdvance = Math.floor(counter / 32) - highestWordIndex;
      for (let i = 1; i <= wordsToAdvance; i++) seenBitmap[(highestWordIndex + i) % BITMAP_WORD_COUNT] = 0;
      this.#highestCounter = counter;
    }
    seenBitmap[wordIndexOf(counter)] = (seenBitmap[wordIndexOf(counter)] as number) | bitMaskOf(counter);
  }
}

function bitmapWithCounter(counter: number): Uint32Array {
  const seenBitmap = new Uint32Array(BITMAP_WORD_COUNT);
  seenBitmap[wordIndexOf(counter)] = bitMaskOf(counter);
  return seenBitmap;
}

function wordIndexOf(counter: number): number {
  return Math.floor(counter / 32) % BITMAP_WORD_COUNT;
}

function bitMaskOf(counter: number): number {
  return 1 << (counter % 32);
}

const REPLAY_WINDOW_SIZE = 1024;
/** The ring has one word more than the window needs, because whole words are cleared at a time. */
const BITMAP_WORD_COUNT = REPLAY_WINDOW_SIZE / 32 + 1;
