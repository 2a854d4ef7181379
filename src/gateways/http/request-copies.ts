// Deduplicates the requests of `httpClient`. A browser silently sends a request again if a reused
// connection breaks before the response begins, even though the first copy may have started a call.
import { createHash } from 'node:crypto';
import { textOf } from '../../base/errors/rpc-error.ts';
import type { Clock } from '../../base/interfaces/environment.ts';
import { isRecord } from '../../codecs/binary/containers.ts';
import { HttpError } from './http-error.ts';
import type { Login } from './login.ts';

/**
 * One copy of a page's request. Of all copies, only the first that reaches {@link claim} may start
 * a call. The states are:
 *
 * - *arrived*: until {@link claim} succeeds. Such a copy does not block any other.
 * - *claimed*: until {@link release} or {@link end} is called.
 */
export class RequestCopy {
  readonly #calls: StartedCalls;
  readonly #identity: RequestIdentity;
  #cachedKey: string | undefined;
  #hasClaimed = false;

  constructor(calls: StartedCalls, identity: RequestIdentity) {
    this.#calls = calls;
    this.#identity = identity;
  }

  /** @throws HttpError `UNKNOWN` if another copy has started the call */
  expectFirst(): void {
    if (this.#calls.has(this.#key)) throw new HttpError(COPY_STATUS, 'UNKNOWN', { message: COPY_MESSAGE });
  }

  /** Records that this copy starts the call. @throws HttpError as {@link expectFirst} does */
  claim(): void {
    this.expectFirst();
    this.#calls.start(this.#key);
    this.#hasClaimed = true;
  }

  /** Lets another copy start the call, because this one has had no effect. Idempotent. */
  release(): void {
    if (this.#hasClaimed) this.#calls.forget(this.#key);
    this.#hasClaimed = false;
  }

  /** Records that the response is ready to be sent. Idempotent. */
  end(): void {
    if (this.#hasClaimed) this.#calls.end(this.#key);
    this.#hasClaimed = false;
  }

  get #key(): string {
    this.#cachedKey ??= keyOf(this.#identity);
    return this.#cachedKey;
  }
}

/** What all copies of one request have in common. */
interface RequestIdentity {
  readonly callId: string;
  readonly path: string;
  readonly login: Login | undefined;
}

/**
 * Returns a digest, whose size does not depend on the request. The login is included, so that a
 * client that guesses an id cannot block another user's call. Of the user, only the `id` counts,
 * because other fields, such as the time of the login, can differ between two copies.
 */
function keyOf({ callId, path, login }: RequestIdentity): string {
  const user: unknown = login?.user;
  const userId = isRecord(user) ? (user as { readonly id?: unknown }).id : user;
  const text = JSON.stringify([callId, path, textOf(login?.tenant), textOf(userId)]);
  return createHash('sha256').update(text).digest('binary');
}

/**
 * The keys of the calls that pages have started at one gateway. A key stays for as long as its call
 * has no response. It then moves to a generational cache: two sets, of which the older is dropped
 * whenever the newer is full or old. A full cache therefore never refuses a new call.
 */
export class StartedCalls {
  readonly #clock: Clock;
  readonly #running = new Set<string>();
  #newer = new Set<string>();
  #older = new Set<string>();
  #rotatedAtMs: number;

  constructor(clock: Clock) {
    this.#clock = clock;
    this.#rotatedAtMs = clock.now();
  }

  has(key: string): boolean {
    return this.#running.has(key) || this.#newer.has(key) || this.#older.has(key);
  }

  start(key: string): void {
    this.#running.add(key);
  }

  /** Removes the key of a call that has not ended. */
  forget(key: string): void {
    this.#running.delete(key);
  }

  end(key: string): void {
    const nowMs = this.#clock.now();
    if (this.#newer.size >= GENERATION_KEYS || nowMs - this.#rotatedAtMs >= GENERATION_MS) {
      this.#older = this.#newer;
      this.#newer = new Set();
      this.#rotatedAtMs = nowMs;
    }
    this.#running.delete(key);
    this.#newer.add(key);
  }
}

/** The cache holds at most twice this many keys, which take less than 10 MB. */
const GENERATION_KEYS = 50_000;
/** A browser may notice only after minutes that the connection of a lost response is dead. */
const GENERATION_MS = 600_000;

/**
 * A proxy must not retry the refusal, because another gateway would run the call. That rules out
 * the statuses from 500 up, and also 409, which Envoy's policy `retriable-4xx` retries.
 */
const COPY_STATUS = 422;
const COPY_MESSAGE =
  'The call may have run: its request arrived twice, probably because a connection broke, and the gateway refused the second copy. Check the outcome before you call again';
