import type { Clock } from '../../base/interfaces/environment.ts';
import type { Lane, LaneHandler, MemoryLender } from '../../base/interfaces/transport.ts';
import { MIN_POOLED_BYTES, releaseToBufferPool, takePooledBuffer } from '../../base/util/buffer-pool.ts';
import { copyIfSmallView } from '../../base/util/byte-reader.ts';
import { LinkedList, Queue } from '../../base/util/lists.ts';
import type { Traffic } from '../meters/call-meter.ts';
import { type Frame, FrameBuffer, FrameType } from '../wire/frame.ts';
import { FrameDecoder } from '../wire/frame-decoder.ts';
import type { MemoryAccount } from './memory-budget.ts';
import { type Sender, SendSlots } from './send-scheduler.ts';

/**
 * The framing layer of one lane, which is an ordered byte stream: a QUIC stream, or the TLS
 * connection. It decodes incoming bytes into frames, buffers outgoing frames until they are
 * flushed, and tracks the lane's load and backpressure.
 */
export class FrameLane implements LaneHandler {
  /** Outgoing frames. After writing one, call {@link flushSoon}. */
  readonly out: FrameBuffer = new FrameBuffer();
  /**
   * The lane's position in its connection. Lane 0 carries HELLO, GOAWAY, keep-alive pings and the
   * connection's credit.
   */
  readonly index: number;
  /** How many streaming calls use this lane. New calls choose the lane with the lowest load. */
  load = 0;
  /**
   * Whether streams and large messages must wait because the transport's buffer is full. The small
   * frames of unary calls can still be written.
   */
  isBlocked = false;
  /** Senders that continue when the transport's buffer has drained. */
  readonly awaitingDrain: LinkedList<Sender> = new LinkedList();
  /**
   * Two semaphores limit how many multi-frame requests or responses are sent at a time.
   * `smallSlots` is for messages that can be sent in one turn of the send scheduler, and
   * `largeSlots` is for all others. This keeps smaller messages from waiting behind larger ones.
   */
  readonly largeSlots: SendSlots = new SendSlots();
  readonly smallSlots: SendSlots = new SendSlots();
  /** When bytes last arrived on this lane. `Liveness` maintains this field and the next three. */
  heardAt: number;
  /**
   * 0 while no PING is outstanding. Otherwise 1 plus the number of liveness checks that have found
   * no sign of life since the PING was sent.
   */
  missedChecks = 0;
  /**
   * When the outstanding PING is checked next. A check that runs earlier, for another lane, does
   * not count against this lane.
   */
  checkAt = 0;
  /**
   * Whether the last frame received was a PONG, which means that the peer has no data to send here.
   */
  isPongLast = false;
  /**
   * How many bytes have arrived since the last write to this lane, and when the first one arrived.
   */
  receivedSinceWriteBytes = 0;
  firstInputSinceWriteAt = 0;
  /**
   * How many bytes were flushed while the transport's buffer was full, and have not drained yet.
   */
  backlogBytes = 0;
  /** The time of the write that filled the transport's buffer. */
  blockedSince = 0;
  /** The size of the write that filled the transport's buffer, or 0 if the buffer is not full. */
  #blockingBytes = 0;
  /**
   * Writes that are held back until the transport's buffer has drained. If they were passed on at
   * once, the buffer would never drain under steady load, and a peer that reads could not be told
   * apart from one that has stopped reading.
   */
  readonly #backlog = new Queue<{ readonly frames: Buffer; readonly lender: MemoryLender | undefined }>();
  /** The part of {@link backlogBytes} that was passed to the transport despite its full buffer. */
  #writtenThroughBytes = 0;
  /** Bytes sent from the backlog since streams and large messages were last allowed to write. */
  #backlogSentBytes = 0;
  /** The size of the input that the decoder holds, for example while the lane is paused. */
  #inputBytes = 0;
  /**
   * Output is flushed before the end of the tick once this many bytes are pending. The threshold
   * doubles after each early flush in a tick, because one write costs the QUIC engine as much as
   * copying 64 KiB.
   */
  #earlyFlushBytes = MIN_EARLY_FLUSH_BYTES;
  /**
   * Whether the lane is registered with the connection, which calls `endTick` at its next flush.
   */
  #needsFlush = false;
  #isStopped = false;
  readonly #transportLane: Lane;
  readonly #owner: LaneOwner;
  readonly #decoder: FrameDecoder;
  #unaryInFlight = 0;
  #unaryBegunInTick = 0;
  /** Half of the unary calls that were in flight when the last tick ended. */
  #halfInFlight = 0;

  constructor(lane: Lane, index: number, owner: LaneOwner) {
    this.index = index;
    this.#transportLane = lane;
    this.#owner = owner;
    this.heardAt = owner.clock.now();
    this.#decoder = new FrameDecoder((frame) => owner.onFrame(this, frame));
    lane.setHandler(this);
  }

  /**
   * Schedules the contents of {@link out} to be sent at the end of this tick. A large amount is
   * sent at once, so that the peer can process it while more is being written.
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
   * Like {@link flushSoon}, but does not schedule a flush for a small amount of output. The caller
   * must request the connection's next flush itself.
   */
  keepForFlush(): void {
    if (this.out.pendingBytes >= this.#earlyFlushBytes) this.flushSoon();
    else this.#markDirty();
  }

  #markDirty(): void {
    if (this.#needsFlush) return;
    this.#needsFlush = true;
    this.#owner.onDirty(this);
  }

  /**
   * Removes the unfinished frame that begins at offset `start` of {@link out}. If the buffer grew
   * for that frame, further messages can reuse the memory until it is released at the end of the
   * tick.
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
    const frameStart = this.out.begin(FrameType.CREDIT, 0, callId);
    this.out.writer.writeVarint(bytes);
    this.out.finish(frameStart);
    this.flushSoon();
  }

  /**
   * Sends PULL, which asks for the call's message number `index` (counted from 0) although the
   * connection has no credit. `extraCreditBytes` more may follow that message in the same way.
   */
  sendPull(callId: number, index: number, extraCreditBytes: number): void {
    if (this.#isStopped) return;
    const frameStart = this.out.begin(FrameType.PULL, 0, callId);
    this.out.writer.writeVarint(index);
    this.out.writer.writeVarint(extraCreditBytes);
    this.out.finish(frameStart);
    this.flushSoon();
  }

  /** Sends PING or PONG. */
  sendPing(type: number, pingNumber: bigint): void {
    if (this.#isStopped) return;
    const frameStart = this.out.begin(type, 0, 0);
    this.out.writer.writeUint64(pingNumber);
    this.out.finish(frameStart);
    this.flushSoon();
  }

  /**
   * Sends the next `length` bytes of a message's frames. A small amount is copied into {@link out},
   * and a larger amount is written to the transport separately.
   */
  sendFragments(fragments: { write(target: Buffer, start: number, end: number): void }, length: number): void {
    if (length >= MIN_DIRECT_WRITE_BYTES) {
      const pooledBuffer = new LentBuffer(length);
      fragments.write(pooledBuffer.bytes, 0, length);
      this.#flush();
      this.#write(pooledBuffer.bytes, pooledBuffer);
      return;
    }
    const { writer } = this.out;
    writer.ensure(length);
    fragments.write(writer.buffer, writer.position, writer.position + length);
    writer.position += length;
    this.flushSoon();
  }

  /**
   * Records that the client has started a unary call. Returns true if this caused an early flush.
   *
   * The requests of one tick are normally sent together, because one write costs as much as many
   * requests. But if all calls in flight were sent together, client and server would take turns
   * waiting for each other, however many calls there are. So the lane flushes early when the calls
   * started in this tick reach half of those in flight. The server then works on one half while the
   * client works on the other. There is no early flush if that half is fewer than `minHalf` calls.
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

  /** Flushes the pending output at the end of a tick, and resets the counters for the next tick. */
  endTick(): void {
    this.#needsFlush = false;
    this.#unaryBegunInTick = 0;
    this.#halfInFlight = (this.#unaryInFlight + 1) >> 1;
    this.#earlyFlushBytes = MIN_EARLY_FLUSH_BYTES;
    this.#flush();
    if (this.out.isGrown && this.out.pendingBytes === 0) this.out.release();
  }

  /** Stops the lane and drops its buffers, because the connection has ended. */
  stop(): void {
    this.#isStopped = true;
    this.#decoder.stop();
    this.#backlog.clear();
    // Free the output buffer explicitly, because a handler that is still running keeps its
    // connection in memory. This is deferred, because a frame may be half written at this moment.
    this.#owner.clock.afterInput(() => this.out.discard());
  }

  /**
   * Whether input on this lane is paused, in which case its silence says nothing about the peer.
   */
  get isPaused(): boolean {
    return this.#decoder.isPaused;
  }

  /** Stops decoding input, and also stops reading if the transport supports pausing. */
  pause(): void {
    this.#decoder.pause();
    this.#transportLane.pause?.();
  }

  /** Decodes the buffered input, until it is used up or the lane is paused again. */
  resume(): void {
    this.#endInput(this.#owner.scope.runInAsyncScope(this.#decoder.resume, this.#decoder));
    // The transport resumes only after the waiting input is handled, or input would pile up here.
    if (!this.isPaused) this.#transportLane.resume?.();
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
    // A drained buffer shows that the peer is reading, so an outstanding PING gets its full timeout
    // again.
    if (this.missedChecks > 0) this.missedChecks = 1;
    this.#owner.memory.add(-this.#blockingBytes);
    this.#blockingBytes = 0;
    this.#countBacklog(-this.#writtenThroughBytes);
    this.#writtenThroughBytes = 0;
    this.#sendBacklog();
    if (this.#blockingBytes > 0 && this.#backlogSentBytes < BYTES_BETWEEN_STREAMS) return;
    this.#backlogSentBytes = 0;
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
    // These frames will be queued for as long as the client chooses not to read. They may be a view
    // of a buffer several times their size, and only their own size counts against the memory
    // budget. So a server copies them, which lets the larger buffer be freed.
    this.#write(this.isBlocked && this.#owner.isServer ? copyIfSmallView(frames) : frames);
  }

  #write(frames: Buffer, lender?: MemoryLender): void {
    this.#owner.traffic.sentBytes += frames.length;
    this.receivedSinceWriteBytes = 0;
    if (this.#blockingBytes === 0) {
      this.isBlocked = !this.#transportLane.write(frames, lender);
      if (this.isBlocked) this.#recordBufferFull(frames.length);
      return;
    }
    this.isBlocked = true;
    this.#countBacklog(frames.length);
    if (this.#owner.isServer && this.#backlog.length === 0 && this.backlogBytes <= WRITE_THROUGH_BYTES) {
      this.#writtenThroughBytes += frames.length;
      this.#transportLane.write(frames, lender);
    } else this.#backlog.push({ frames, lender });
    this.#owner.onBacklog();
  }

  /**
   * Passes queued writes to the transport until its buffer is full again. Even then, this method
   * does not set `isBlocked`. Streams may just have been given their turn to write, and setting the
   * flag would take that turn away.
   */
  #sendBacklog(): void {
    for (let backlogEntry = this.#backlog.shift(); backlogEntry; backlogEntry = this.#backlog.shift()) {
      const { frames, lender } = backlogEntry;
      this.#countBacklog(-frames.length);
      this.#backlogSentBytes += frames.length;
      if (!this.#transportLane.write(frames, lender)) return this.#recordBufferFull(frames.length);
    }
  }

  #recordBufferFull(bytes: number): void {
    this.blockedSince = this.#owner.clock.now();
    this.#blockingBytes = bytes;
    this.#owner.memory.add(bytes);
  }

  #countBacklog(bytes: number): void {
    this.backlogBytes += bytes;
    this.#owner.memory.add(bytes);
  }
}

/** A pooled buffer that is lent to the transport for one write, and then returns to the pool. */
class LentBuffer implements MemoryLender {
  readonly bytes: Buffer;

  constructor(length: number) {
    this.bytes = takePooledBuffer(Math.max(length, MIN_POOLED_BYTES)).subarray(0, length);
  }

  onWritten(): void {
    releaseToBufferPool(this.bytes);
  }
}

/**
 * An async context that can run a function. `AsyncResource` of Node.js implements this interface.
 */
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
  /** The lane for messages of several frames. If undefined, those use the lane of their call. */
  readonly bulkLane: FrameLane | undefined;
  readonly clock: Clock;
  /**
   * The async context in which frames are handled. Without it, a call would inherit the context of
   * the code that resumed the lane, which may be the handler of another client's call.
   */
  readonly scope: AsyncScope;
  /** Counts the memory of the input and output that is buffered in the lanes. */
  readonly memory: MemoryAccount;
  readonly traffic: Traffic;
  /**
   * Called when bytes arrive. Returns false if the connection is closed and they must be dropped.
   */
  beginInput(lane: FrameLane, bytes: number): boolean;
  /** Called after a chunk of input has been handled, or has been buffered by a paused lane. */
  endInput(): void;
  onFrame(lane: FrameLane, frame: Frame): void;
  /** Registers a lane that has frames to send, so that the next flush calls its `endTick`. */
  onDirty(lane: FrameLane): void;
  /** Schedules a flush of all lanes for the end of this tick. */
  flushSoon(): void;
  /** The lane is no longer blocked. */
  onDrain(lane: FrameLane): void;
  /** Called when a lane has more output although the transport's buffer is full. */
  onBacklog(): void;
  violate(reason: string): void;
}

/** Returns the first of the lanes with the lowest load, ignoring the bulk lane. */
export function leastLoaded(lanes: readonly FrameLane[], bulkLane: FrameLane | undefined): FrameLane {
  let leastLoadedLane = lanes[0] as FrameLane;
  for (let i = 1; i < lanes.length && leastLoadedLane.load > 0; i++) {
    const lane = lanes[i] as FrameLane;
    if (lane.load < leastLoadedLane.load && lane !== bulkLane) leastLoadedLane = lane;
  }
  return leastLoadedLane;
}

function toBuffer(bytes: Uint8Array): Buffer {
  return Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}

/**
 * Streams and large messages normally wait until the lane's backlog of queued writes is empty. A
 * steady flow of small calls can keep it from ever emptying, which would starve them. So they may
 * add one write each time this many bytes of the backlog have been sent. Such a write is at most
 * about half this size.
 */
const BYTES_BETWEEN_STREAMS = 262_144;

/**
 * A server passes up to this many bytes to a transport whose buffer is full, instead of queueing
 * them. These writes carry its CREDIT frames, and delaying those until the buffer has drained makes
 * 1 MB calls over QUIC 15 % slower.
 */
const WRITE_THROUGH_BYTES = 262_144;

/** From this size on, a separate write to the transport is cheaper than a copy into `out`. */
const MIN_DIRECT_WRITE_BYTES = 16_384;

/**
 * The initial threshold for an early flush. In benchmarks with 1 and with 64 streams, 6 KiB and 24
 * KiB were no faster.
 */
const MIN_EARLY_FLUSH_BYTES = 12_288;
/**
 * The largest threshold for an early flush. It is below the size of one slab of the frame buffer,
 * so that a slab that is filled from its start does not have to grow just before it is sent.
 */
const MAX_EARLY_FLUSH_BYTES = 49_152;
