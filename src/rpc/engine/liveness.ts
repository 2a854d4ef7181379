import type { Clock } from '../../base/interfaces/environment.ts';
import type { DeadlineEntry, DeadlineTimer } from '../../base/util/deadlines.ts';
import { FrameType } from '../wire/frame.ts';
import type { CallSettings } from './call-settings.ts';
import { CloseCode } from './close-code.ts';
import type { FrameLane } from './lane.ts';

/** The connection that is watched. */
export interface WatchedConnection {
  readonly settings: CallSettings;
  readonly clock: Clock;
  readonly lanes: readonly FrameLane[];
  /** Whether calls are in flight. */
  readonly isBusy: boolean;
  close(code: number, reason: string): void;
}

/**
 * Finds out that the peer is gone, without taking a busy one for gone.
 *
 * Every lane is watched by itself. Input on it is a sign of life, and so is room in a buffer that
 * was full. A silent lane is asked with PING. If {@link CHECKS} checks in a row find no sign of
 * life after that, the connection is closed. A lane that is not read cannot answer, so it counts as
 * alive. Checks are counted and not time, because each one runs in its own iteration of the event
 * loop: when this process was blocked or suspended, that counts as one check at most.
 *
 * On a slow link, a PING can wait behind data for longer than that, unseen in the buffers of the
 * transport. So a side that keeps receiving on a lane, and has nothing to say there, sends PONG
 * unasked.
 *
 * An idle connection is asked by its client now and then, which also keeps transport and
 * middleboxes from dropping it.
 *
 * States: opening (HELLO must come in time), open, stopped.
 */
export class Liveness implements DeadlineEntry {
  deadlineAt: number = Number.POSITIVE_INFINITY;
  heapIndex = -1;
  /** When bytes last came, on the monotonic clock. */
  lastInputAt: number;
  /**
   * The shortest round trip so far, which flow control needs. Longer ones include time in queues.
   */
  roundTripMs: number | undefined;
  readonly #connection: WatchedConnection;
  readonly #deadlines: DeadlineTimer;
  readonly #isServer: boolean;
  readonly #clock: Clock;
  #state: 'opening' | 'open' | 'stopped' = 'opening';
  /** The last check found no calls in flight. */
  #isIdle = true;
  #pings = 0n;
  /** When the last PING was sent, or before that the HELLO of a client. */
  #pingedAt: number;
  /** When a check last came far too late. */
  #backAt = 0;
  #onAnswer: (() => void) | undefined;
  /**
   * The difference between wall clock and monotonic clock. It jumps when the machine was suspended,
   * because the monotonic clock of Linux stands still then.
   */
  #wallOffset: number;

  constructor(connection: WatchedConnection, deadlines: DeadlineTimer, isServer: boolean) {
    this.#connection = connection;
    this.#deadlines = deadlines;
    this.#isServer = isServer;
    this.#clock = connection.clock;
    this.lastInputAt = this.#clock.now();
    this.#pingedAt = this.lastInputAt;
    this.#wallOffset = this.#clock.wallNow() - this.lastInputAt;
  }

  /** Waits for the peer's HELLO from now on. */
  start(): void {
    if (this.#state === 'opening') this.#checkAt(this.lastInputAt + this.#connection.settings.helloTimeoutMs);
  }

  /** The peer's HELLO came. */
  opened(): void {
    this.#deadlines.remove(this);
    this.#state = 'open';
    if (!this.#isServer) this.#recordRoundTrip();
    this.#check(this.lastInputAt);
  }

  /**
   * Sends a PING, and times its PONG. A server that takes uploads does so with its HELLO, because a
   * later PONG may wait behind the very upload whose window depends on it. A client times the
   * exchange of HELLOs.
   */
  measureRoundTrip(lane: FrameLane): void {
    this.#pings += 1n;
    this.#pingedAt = this.#clock.now();
    lane.sendPing(FrameType.PING, this.#pings);
  }

  get hasTimedPeer(): boolean {
    return this.roundTripMs !== undefined || this.#pings > 0n;
  }

  /** A PONG came with the number of its PING, or with 0 if it was sent unasked. */
  recordPong(ping: bigint): void {
    if (ping > 0n && ping === this.#pings) this.#recordRoundTrip();
  }

  #recordRoundTrip(): void {
    this.roundTripMs = Math.min(this.roundTripMs ?? Number.POSITIVE_INFINITY, this.#clock.now() - this.#pingedAt);
  }

  /** Bytes came on this lane. */
  noteInput(lane: FrameLane, bytes: number): void {
    this.lastInputAt = this.#clock.now();
    lane.heardAt = this.lastInputAt;
    lane.missedChecks = 0;
    lane.isPongLast = false;
    if (lane.unansweredBytes === 0) lane.unansweredSince = this.lastInputAt;
    lane.unansweredBytes += bytes;
    if (lane.unansweredBytes >= UNASKED_AFTER_BYTES) this.#answerUnasked(lane);
    if (this.#onAnswer !== undefined) this.#answered();
  }

  /** A call began: silence means something from now on. */
  callStarted(): void {
    if (!this.#isIdle || this.#state !== 'open') return;
    this.#isIdle = false;
    this.#checkAt(this.#clock.now() + this.#askAfterMs(this.#connection.lanes[0] as FrameLane));
  }

  /**
   * Whether nothing came for so long that the peer may have been restarted, or this machine was
   * asleep: worth a question before the next call.
   */
  get isStale(): boolean {
    // By the wall clock, which goes on during sleep. When it is set, that costs one question.
    return Math.abs(this.#clock.wallNow() - this.#wallOffset - this.lastInputAt) >= STALE_MS;
  }

  /**
   * Whether this process was asleep, frozen or blocked since the last input, and so could not watch
   * the peer.
   */
  get wasAway(): boolean {
    const now = this.#clock.now();
    const hasSlept = Math.abs(this.#clock.wallNow() - this.#wallOffset - now) >= STALE_MS;
    return hasSlept || this.#backAt > this.lastInputAt || now - this.deadlineAt >= STALE_MS;
  }

  /**
   * Asks the peer now. `onAnswer` is called at its next sign of life, unless the connection ends
   * first.
   */
  ask(onAnswer?: () => void): void {
    this.#onAnswer = onAnswer;
    const lane = this.#connection.lanes[0] as FrameLane;
    this.#ping(lane);
    this.#isIdle = false;
    this.#checkAt(lane.checkAt);
  }

  stop(): void {
    this.#state = 'stopped';
    this.#onAnswer = undefined;
    this.#deadlines.remove(this);
  }

  onDeadline(now: number): void {
    if (now - this.deadlineAt >= STALE_MS) this.#backAt = now;
    if (this.#state === 'open') return this.#check(now);
    const { helloTimeoutMs } = this.#connection.settings;
    this.#connection.close(CloseCode.NO_HELLO, `no HELLO within ${Math.round(helloTimeoutMs)} ms`);
  }

  /** Asks silent lanes, and counts the checks that lanes which were asked have missed. */
  #check(now: number): void {
    const { lanes, isBusy } = this.#connection;
    this.#isIdle = !isBusy;
    let nextAt = Number.POSITIVE_INFINITY;
    for (const lane of lanes) {
      if (lane.isPaused) {
        lane.heardAt = now;
        lane.missedChecks = 0;
      }
      const askAt = lane.heardAt + this.#askAfterMs(lane);
      if (lane.missedChecks === 0 && askAt <= now) this.#ping(lane);
      else if (lane.missedChecks > 0 && lane.checkAt <= now) {
        lane.missedChecks++;
        lane.checkAt = now + this.#checkEveryMs;
        // QUIC waits twice as long before each retransmission, but sends new data at once.
        if (!lane.isBlocked) this.#ping(lane);
      }
      if (lane.missedChecks > CHECKS) return this.#judge();
      nextAt = Math.min(nextAt, lane.missedChecks > 0 ? lane.checkAt : askAt);
    }
    if (nextAt < Number.POSITIVE_INFINITY) this.#checkAt(nextAt);
  }

  /** If this process was blocked, the answer may already wait in the socket: input goes first. */
  #judge(): void {
    this.#clock.afterInput(() => {
      if (this.#state === 'stopped') return;
      if (this.#connection.lanes.every((lane) => lane.missedChecks <= CHECKS)) return this.#check(this.#clock.now());
      const { livenessTimeoutMs } = this.#connection.settings;
      this.#connection.close(
        CloseCode.SILENT,
        `no sign of life for ${livenessTimeoutMs} ms after a ping (livenessTimeoutMs)`,
      );
    });
  }

  /**
   * How long a lane may be silent before it is asked. Clients ask early, because a process that was
   * killed says so only when it is asked, and servers late, because clients ask.
   */
  #askAfterMs(lane: FrameLane): number {
    const { livenessTimeoutMs, keepAliveMs } = this.#connection.settings;
    if (this.#isServer) return this.#isIdle ? Number.POSITIVE_INFINITY : livenessTimeoutMs / 2;
    if (this.#isIdle) return lane.index === 0 ? keepAliveMs : Number.POSITIVE_INFINITY;
    return lane.isPongLast ? livenessTimeoutMs / 4 : livenessTimeoutMs / 20;
  }

  /** The peer's `livenessTimeoutMs` is not known, so a longer one here must not delay this. */
  #answerUnasked(lane: FrameLane): void {
    if (this.lastInputAt - lane.unansweredSince < Math.min(UNASKED_AFTER_MS, this.#checkEveryMs)) return;
    lane.unansweredBytes = 0;
    if (this.#state === 'open' && !lane.isBlocked) lane.sendPing(FrameType.PONG, 0n);
  }

  #answered(): void {
    const onAnswer = this.#onAnswer;
    this.#onAnswer = undefined;
    this.#wallOffset = this.#clock.wallNow() - this.lastInputAt;
    onAnswer?.();
  }

  #ping(lane: FrameLane): void {
    if (lane.missedChecks === 0) {
      lane.missedChecks = 1;
      lane.checkAt = this.#clock.now() + this.#checkEveryMs;
    }
    this.measureRoundTrip(lane);
  }

  get #checkEveryMs(): number {
    return this.#connection.settings.livenessTimeoutMs / CHECKS;
  }

  #checkAt(at: number): void {
    this.deadlineAt = at;
    this.#deadlines.add(this);
  }
}

/**
 * A lane that was asked is given up after this many checks without a sign of life. It is asked
 * again at each.
 */
const CHECKS = 10;

/**
 * Both must be reached, so that a stream with a small item now and then causes few further packets.
 */
const UNASKED_AFTER_BYTES = 4_096;
const UNASKED_AFTER_MS = 1_000;

/** Less than this between two calls is ordinary traffic. */
const STALE_MS = 3_000;
