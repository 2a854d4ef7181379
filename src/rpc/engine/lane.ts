import type { Clock } from '../../base/interfaces/environment.ts';
import type { Lane, LaneHandler, MemoryLender } from '../../base/interfaces/transport.ts';
import { unshared } from '../../base/util/byte-reader.ts';
import { LinkedList, Queue } from '../../base/util/lists.ts';
import { leaveSpare, MIN_SPARE_BYTES, takeSpare } from '../../base/util/spare-buffer.ts';
import type { Traffic } from '../meters/call-meter.ts';
import { type Frame, FrameBuffer, FrameType } from '../wire/frame.ts';
import { FrameDecoder } from '../wire/frame-decoder.ts';
import type { MemoryAccount } from './memory-budget.ts';
import { type Sender, SendSlots } from './send-scheduler.ts';

/**
 * One lane of a connection: reads bytes as frames, collects outgoing frames, and knows how busy it
 * is.
 */
export class FrameLane implements LaneHandler {
  /** Outgoing frames. After writing one, call {@link flushSoon}. */
  readonly out: FrameBuffer = new FrameBuffer();
  /** The first lane carries HELLO, PING, GOAWAY and connection credit. */
  readonly index: number;
  /** Streaming calls and large messages on this lane: what "least loaded" means. */
  load = 0;
  /**
   * Streams and large messages wait, because the transport's buffer is full. Small unary frames are
   * still sent.
   */
  isBlocked = false;
  /** Senders that continue when the transport's buffer has drained. */
  readonly awaitingDrain: LinkedList<Sender> = new LinkedList();
  /**
   * For requests or responses of several frames. Those that leave in one step do not wait for
   * larger ones.
   */
  readonly largeSlots: SendSlots = new SendSlots();
  readonly smallSlots: SendSlots = new SendSlots();
  /** When bytes last came on this lane. The {@link Liveness} keeps this and the next three. */
  heardAt: number;
  /**
   * 0: nothing is asked. 1: a PING is unanswered. Above: how many checks have passed since, plus 1.
   */
  missedChecks = 0;
  /** When an unanswered PING is checked next. Other lanes may cause checks before. */
  checkAt = 0;
  /** The last sign of life was an answer to PING: the lane has nothing to say. */
  isPongLast = false;
  /** What came since this side last wrote, and when the first of it came. */
  unansweredBytes = 0;
  unansweredSince = 0;
  /** Written although the transport's buffer is full, in bytes. */
  backlogBytes = 0;
  /** When the write was made that has filled the transport's buffer. */
  blockedSince = 0;
  /** The size of that write; 0 while there is room. */
  #blockingBytes = 0;
  /**
   * Writes that wait. If the transport got them, its buffer would never drain under steady load,
   * and a peer that reads would look like one that does not.
   */
  readonly #backlog = new Queue<{ readonly frames: Buffer; readonly lender: MemoryLender | undefined }>();
  /** The part of {@link backlogBytes} that the transport has got all the same. */
  #writtenThroughBytes = 0;
  /** What has left the backlog since streams and large messages last were let in. */
  #passedBytes = 0;
  /** Input that waits while the lane is paused. */
  #inputBytes = 0;
  /**
   * Waiting bytes above this leave before the tick ends. Doubles each time: a write costs the QUIC
   * engine as much as copying 64 KiB.
   */
  #earlyFlushBytes = MIN_EARLY_FLUSH_BYTES;
  /** The connection will end the tick of this lane. */
  #isDirty = false;
  #isStopped = false;
  readonly #lane: Lane;
  readonly #owner: LaneOwner;
  readonly #decoder: FrameDecoder;
  #unaryInFlight = 0;
  #unaryBegunInTick = 0;
  /** Half of the unary calls that were in flight when the last tick ended. */
  #halfInFlight = 0;

  constructor(lane: Lane, index: number, owner: LaneOwner) {
    this.index = index;
    this.#lane = lane;
    this.#owner = owner;
    this.heardAt = owner.clock.now();
    this.#decoder = new FrameDecoder((frame) => owner.onFrame(this, frame));
    lane.setHandler(this);
  }

  /**
   * Sends what was written to {@link out} when this tick ends, or now when it is much: the peer
   * then works on it while the rest is written.
   */
  flushSoon(): void {
    if (this.out.pendingBytes >= this.#earlyFlushBytes) {
      this.#earlyFlushBytes = Math.min(MAX_EARLY_FLUSH_BYTES, this.#earlyFlushBytes * 2);
      this.#flush();
    }
    this.#markDirty();
    this.#owner.flushSoon();
  }

  /** The lane for the large messages of this lane's calls. */
  get bulkLane(): FrameLane {
    return this.#owner.bulkLane ?? this;
  }

  /**
   * Leaves what was written to {@link out} for the connection's next flush, which the caller has to
   * ask for.
   */
  keepForFlush(): void {
    if (this.out.pendingBytes >= this.#earlyFlushBytes) this.flushSoon();
    else this.#markDirty();
  }

  #markDirty(): void {
    if (this.#isDirty) return;
    this.#isDirty = true;
    this.#owner.onDirty(this);
  }

  /**
   * Removes the frame that was begun at `start`. Memory that {@link out} took for it serves further
   * messages until this tick ends.
   */
  dropFrame(start: number): void {
    this.out.writer.position = start;
    if (!this.out.isGrown) return;
    this.#markDirty();
    this.#owner.flushSoon();
  }

  /** Sends a frame without payload. */
  sendEmpty(type: number, callId: number): void {
    if (this.#isStopped) return;
    this.out.finish(this.out.begin(type, 0, callId));
    this.flushSoon();
  }

  /** Sends CREDIT for a call, or with id 0 for the connection. */
  sendCredit(callId: number, bytes: number): void {
    if (this.#isStopped) return;
    const start = this.out.begin(FrameType.CREDIT, 0, callId);
    this.out.writer.writeVarint(bytes);
    this.out.finish(start);
    this.flushSoon();
  }

  /** Sends PULL for the message of a call that has `index` others before it. */
  sendPull(callId: number, index: number, bonusBytes: number): void {
    if (this.#isStopped) return;
    const start = this.out.begin(FrameType.PULL, 0, callId);
    this.out.writer.writeVarint(index);
    this.out.writer.writeVarint(bonusBytes);
    this.out.finish(start);
    this.flushSoon();
  }

  /** Sends PING or PONG. */
  sendPing(type: number, stamp: bigint): void {
    if (this.#isStopped) return;
    const start = this.out.begin(type, 0, 0);
    this.out.writer.writeUint64(stamp);
    this.out.finish(start);
    this.flushSoon();
  }

  /** Sends the next `length` bytes of a message's frames, a few through {@link out}. */
  sendFragments(fragments: { write(target: Buffer, start: number, end: number): void }, length: number): void {
    if (length >= DIRECT_BYTES) {
      const spare = new LentSpare(length);
      fragments.write(spare.bytes, 0, length);
      this.#flush();
      this.#write(spare.bytes, spare);
      return;
    }
    const { writer } = this.out;
    writer.ensure(length);
    fragments.write(writer.buffer, writer.position, writer.position + length);
    writer.position += length;
    this.flushSoon();
  }

  /**
   * A client has begun a unary call. True when waiting frames were sent now.
   *
   * Requests of one tick are sent together, because a write costs as much as many requests, but in
   * two parts once they are half of those in flight. Then the server works on one half while the
   * client works on the other. If all were sent together, each side would wait for the other,
   * however many calls there are. A half of fewer than `minHalf` calls waits for the rest.
   */
  unaryBegun(minHalf: number): boolean {
    this.#unaryInFlight++;
    this.#unaryBegunInTick++;
    if (this.#unaryBegunInTick !== this.#halfInFlight || this.#halfInFlight < minHalf || this.isBlocked) return false;
    this.#flush();
    return true;
  }

  /** A client's call has ended. */
  clientCallEnded(isUnary: boolean): void {
    if (isUnary) this.#unaryInFlight--;
    else this.load--;
  }

  /** The tick is over: sends what waits. */
  endTick(): void {
    this.#isDirty = false;
    this.#unaryBegunInTick = 0;
    this.#halfInFlight = (this.#unaryInFlight + 1) >> 1;
    this.#earlyFlushBytes = MIN_EARLY_FLUSH_BYTES;
    this.#flush();
    if (this.out.isGrown && this.out.pendingBytes === 0) this.out.release();
  }

  /** The connection has ended. */
  stop(): void {
    this.#isStopped = true;
    this.#decoder.stop();
    this.#backlog.clear();
    // A handler that still runs keeps its connection in memory. Later, because a frame may be half
    // written.
    this.#owner.clock.afterInput(() => this.out.discard());
  }

  /** Whether it says nothing because it is not read. */
  get isPaused(): boolean {
    return this.#decoder.isPaused;
  }

  /** Handles no more input for now, and reads none if the transport can wait. */
  pause(): void {
    this.#decoder.pause();
    this.#lane.pause?.();
  }

  /** Handles the input that waits, until it is paused again. */
  resume(): void {
    this.#endInput(this.#owner.scope.runInAsyncScope(this.#decoder.resume, this.#decoder));
    // The transport resumes only after the waiting input is handled, or input would pile up here.
    if (!this.isPaused) this.#lane.resume?.();
  }

  onData(bytes: Uint8Array, isBorrowed = false): void {
    const owner = this.#owner;
    const decoder = this.#decoder;
    owner.traffic.receivedBytes += bytes.length;
    this.#endInput(
      owner.beginInput(this, bytes.length)
        ? owner.scope.runInAsyncScope(decoder.push, decoder, toBuffer(bytes), isBorrowed)
        : undefined,
    );
  }

  onBorrowedData(bytes: Uint8Array): void {
    this.onData(bytes, true);
  }

  onDrain(): void {
    // Bytes leave, so the peer takes them: it gets the whole time again.
    if (this.missedChecks > 0) this.missedChecks = 1;
    this.#owner.memory.add(-this.#blockingBytes);
    this.#blockingBytes = 0;
    this.#countBacklog(-this.#writtenThroughBytes);
    this.#writtenThroughBytes = 0;
    this.#sendBacklog();
    if (this.#blockingBytes > 0 && this.#passedBytes < BYTES_BETWEEN_STREAMS) return;
    this.#passedBytes = 0;
    this.isBlocked = false;
    this.#owner.onDrain(this);
  }

  onEnd(reason: string): void {
    this.#owner.violate(`the peer ended lane ${this.index}: ${reason}`);
  }

  #endInput(violation: string | undefined): void {
    const { heldBytes } = this.#decoder;
    this.#owner.memory.add(heldBytes - this.#inputBytes);
    this.#inputBytes = heldBytes;
    this.#owner.endInput();
    if (violation !== undefined) this.#owner.violate(violation);
  }

  #flush(): void {
    if (this.out.pendingBytes === 0) return;
    const frames = this.out.take();
    // A client decides how long they are kept, and a view would keep several times what is counted.
    this.#write(this.isBlocked && this.#owner.isServer ? unshared(frames) : frames);
  }

  #write(frames: Buffer, lender?: MemoryLender): void {
    this.#owner.traffic.sentBytes += frames.length;
    this.unansweredBytes = 0;
    if (this.#blockingBytes === 0) {
      this.isBlocked = !this.#lane.write(frames, lender);
      if (this.isBlocked) this.#noteFull(frames.length);
      return;
    }
    this.isBlocked = true;
    this.#countBacklog(frames.length);
    if (this.#owner.isServer && this.#backlog.length === 0 && this.backlogBytes <= WRITE_THROUGH_BYTES) {
      this.#writtenThroughBytes += frames.length;
      this.#lane.write(frames, lender);
    } else this.#backlog.push({ frames, lender });
    this.#owner.onBacklog();
  }

  /**
   * Until the transport's buffer is full again. That does not block the lane: streams may have been
   * let in and not have sent yet.
   */
  #sendBacklog(): void {
    for (let next = this.#backlog.shift(); next; next = this.#backlog.shift()) {
      const { frames, lender } = next;
      this.#countBacklog(-frames.length);
      this.#passedBytes += frames.length;
      if (!this.#lane.write(frames, lender)) return this.#noteFull(frames.length);
    }
  }

  #noteFull(bytes: number): void {
    this.blockedSince = this.#owner.clock.now();
    this.#blockingBytes = bytes;
    this.#owner.memory.add(bytes);
  }

  #countBacklog(bytes: number): void {
    this.backlogBytes += bytes;
    this.#owner.memory.add(bytes);
  }
}

/** Memory for one write, which is reused afterwards. */
class LentSpare implements MemoryLender {
  readonly bytes: Buffer;

  constructor(length: number) {
    this.bytes = takeSpare(Math.max(length, MIN_SPARE_BYTES)).subarray(0, length);
  }

  onWritten(): void {
    leaveSpare(this.bytes);
  }
}

/** An async context, as `AsyncResource` has one. */
export interface AsyncScope {
  runInAsyncScope<This, Args extends unknown[], Result>(
    task: (this: This, ...args: Args) => Result,
    self: This,
    ...args: Args
  ): Result;
}

/** The connection that a lane belongs to. */
export interface LaneOwner {
  readonly isServer: boolean;
  /** Where messages of several frames go. Without one, they share the lane of their call. */
  readonly bulkLane: FrameLane | undefined;
  readonly clock: Clock;
  /**
   * Frames are handled in here. Without it, calls would inherit the context of whatever woke the
   * lane, which may be another client's handler.
   */
  readonly scope: AsyncScope;
  /** Counts what waits in the lanes. */
  readonly memory: MemoryAccount;
  readonly traffic: Traffic;
  /** Bytes arrived. False when the connection is closed and they must be dropped. */
  beginInput(lane: FrameLane, bytes: number): boolean;
  /** The frames that these bytes complete were handled, or wait because the lane is paused. */
  endInput(): void;
  onFrame(lane: FrameLane, frame: Frame): void;
  /** The lane has frames to send: end its tick at the next flush. */
  onDirty(lane: FrameLane): void;
  /** Flushes when this tick ends. */
  flushSoon(): void;
  /** The lane is no longer blocked. */
  onDrain(lane: FrameLane): void;
  /** More was written although the transport's buffer is full. */
  onBacklog(): void;
  violate(reason: string): void;
}

/** The lane with the least work, the first one of several, but never the bulk lane. */
export function leastLoaded(lanes: readonly FrameLane[], bulkLane: FrameLane | undefined): FrameLane {
  let best = lanes[0] as FrameLane;
  for (let i = 1; i < lanes.length && best.load > 0; i++) {
    const lane = lanes[i] as FrameLane;
    if (lane.load < best.load && lane !== bulkLane) best = lane;
  }
  return best;
}

function toBuffer(bytes: Uint8Array): Buffer {
  return Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}

/**
 * Small calls can keep a backlog going for ever, so the others may add one write after this many
 * bytes. That write has about half as many at most.
 */
const BYTES_BETWEEN_STREAMS = 262_144;

/**
 * A server's first writes to a full transport skip the backlog. Holding its credit back for one
 * drain makes 1 MB calls over QUIC 15 % slower.
 */
const WRITE_THROUGH_BYTES = 262_144;

/** From here on a write of its own costs less than a copy. */
const DIRECT_BYTES = 16_384;

/** With 64 streams and with one, 6 and 24 KiB gave the same or less. */
const MIN_EARLY_FLUSH_BYTES = 12_288;
/**
 * Less than a slab of the buffer, so that one which is written from its beginning need not grow
 * just before it is sent.
 */
const MAX_EARLY_FLUSH_BYTES = 49_152;
