import { RpcError } from '../../base/errors/rpc-error.ts';
import type {
  CloseInfo,
  Connection,
  ConnectionHandler,
  Lane,
  LaneHandler,
  MemoryLender,
  Peer,
} from '../../base/interfaces/transport.ts';
import { cutCloseReason } from '../checked-options.ts';
import { nextTick } from '../next-tick.ts';
import type { EngineConnection, EngineEnd, EngineLane, QuicSocket } from './quic-engine.ts';
import { toCloseInfo, tooManyLanes } from './quic-error.ts';

export interface QuicConnectionOptions {
  readonly id: number;
  readonly peer: Peer;
  /** The connection has ended, and nothing of it is left. */
  readonly onEnded: (connection: QuicConnection) => void;
  /** Bytes can be written although the handshake of this client is not complete. */
  readonly onEarly?: ((connection: QuicConnection) => void) | undefined;
}

/** A QUIC connection, from either side. */
export class QuicConnection implements Connection, EngineConnection {
  readonly protocol = 'quic';
  readonly id: number;
  /**
   * Told when the handshake is over: when the peer's certificate expires, or how the connection
   * ended.
   */
  onHandshake: ((outcome: EngineEnd | number) => void) | undefined;
  #peer: Peer;
  readonly #socket: QuicSocket;
  readonly #onEnded: (connection: QuicConnection) => void;
  readonly #onEarly: ((connection: QuicConnection) => void) | undefined;
  readonly #lanes = new Set<QuicLane>();
  #handler: ConnectionHandler | undefined;
  #unheardLanes: QuicLane[] = [];
  #end: CloseInfo | undefined;

  constructor(socket: QuicSocket, { id, peer, onEnded, onEarly }: QuicConnectionOptions) {
    this.#socket = socket;
    this.id = id;
    this.#peer = peer;
    this.#onEnded = onEnded;
    this.#onEarly = onEarly;
    socket.connections.set(id, this);
  }

  get peer(): Peer {
    return this.#peer;
  }

  setHandler(handler: ConnectionHandler): void {
    this.#handler = handler;
    if (this.#unheardLanes.length > 0 || this.#end !== undefined) nextTick(() => this.#tellUnheard(handler));
  }

  openLane(): Lane {
    if (this.#end !== undefined)
      throw new RpcError('UNAVAILABLE', `The connection to ${this.peer.address} is closed: ${this.#end.reason}`);
    const id = this.#socket.newId();
    if (!this.#socket.engine.openLane(this.id, id)) throw tooManyLanes();
    return this.#addLane(id);
  }

  flush(): void {
    this.#socket.flush();
  }

  close(code: number, reason: string): void {
    if (this.#end !== undefined) return;
    const cut = cutCloseReason(reason);
    this.#socket.engine.closeConnection(this.id, code, cut);
    this.#socket.flush();
    this.#finish({ code, reason: cut, by: 'local' });
  }

  onEarly(): void {
    this.#onEarly?.(this);
  }

  onConnected(peer: Peer, expiresAt: number): void {
    this.#peer = peer;
    this.onHandshake?.(expiresAt);
  }

  onLane(id: number): void {
    const lane = this.#addLane(id);
    if (this.#handler === undefined || this.#unheardLanes.length > 0) this.#unheardLanes.push(lane);
    else this.#handler.onLane(lane);
  }

  onClosed(end: EngineEnd): void {
    this.onHandshake?.(end);
    this.#finish(toCloseInfo(end));
  }

  #addLane(id: number): QuicLane {
    const lane = new QuicLane(this.#socket, id);
    this.#lanes.add(lane);
    this.#socket.lanes.set(id, lane);
    return lane;
  }

  #tellUnheard(handler: ConnectionHandler): void {
    for (const lane of this.#unheardLanes.splice(0)) if (this.#end === undefined) handler.onLane(lane);
    if (this.#end !== undefined) this.#tellEnd(this.#end);
  }

  #finish(end: CloseInfo): void {
    if (this.#end !== undefined) return;
    this.#end = end;
    this.#socket.connections.delete(this.id);
    for (const lane of this.#lanes) lane.close();
    this.#lanes.clear();
    this.#onEnded(this);
    nextTick(() => this.#tellEnd(end));
  }

  #tellEnd(end: CloseInfo): void {
    const handler = this.#handler;
    this.#handler = undefined;
    handler?.onClose(end);
  }
}

/** One bidirectional stream. */
class QuicLane implements Lane, EngineLane {
  readonly id: number;
  readonly #socket: QuicSocket;
  #handler: LaneHandler | undefined;
  /** What came before there was a handler. */
  #early: Buffer[] = [];
  #earlyEnd: string | undefined;
  #isClosed = false;

  constructor(socket: QuicSocket, id: number) {
    this.#socket = socket;
    this.id = id;
  }

  setHandler(handler: LaneHandler): void {
    this.#handler = handler;
    if (this.#early.length > 0 || this.#earlyEnd !== undefined) nextTick(() => this.#tellEarly(handler));
  }

  write(bytes: Uint8Array, lender?: MemoryLender): boolean {
    if (this.#isClosed) return false;
    const hasRoom = this.#socket.engine.write(this.id, bytes);
    if (bytes.length < FLUSH_BYTES) this.#socket.flushSoon();
    else this.#socket.flush();
    lender?.onWritten();
    return hasRoom;
  }

  pause(): void {
    if (!this.#isClosed) this.#socket.engine.pause(this.id, true);
  }

  resume(): void {
    if (this.#isClosed) return;
    this.#socket.engine.pause(this.id, false);
    this.#socket.flushSoon();
  }

  onData(bytes: Buffer): void {
    const handler = this.#handler;
    if (handler === undefined || this.#early.length > 0) this.#early.push(Buffer.from(bytes));
    else if (handler.onBorrowedData !== undefined) handler.onBorrowedData(bytes);
    else handler.onData(Buffer.from(bytes));
  }

  onDrained(): void {
    this.#handler?.onDrain();
  }

  onEnded(reason: string): void {
    if (this.#handler === undefined || this.#early.length > 0) this.#earlyEnd = reason;
    else this.#handler.onEnd(reason);
    this.#releaseId();
  }

  /** The connection has ended: nothing more is told. */
  close(): void {
    this.#early = [];
    this.#earlyEnd = undefined;
    this.#handler = undefined;
    this.#releaseId();
  }

  /** From now on, another lane may get this id. */
  #releaseId(): void {
    if (!this.#isClosed) this.#socket.lanes.delete(this.id);
    this.#isClosed = true;
  }

  #tellEarly(handler: LaneHandler): void {
    // The handler may close the connection, which leaves nothing to tell.
    for (let bytes = this.#early.shift(); bytes !== undefined; bytes = this.#early.shift()) handler.onData(bytes);
    if (this.#earlyEnd !== undefined) handler.onEnd(this.#earlyEnd);
  }
}

/**
 * A write of this size leaves without waiting for the end of the tick, so that the peer can begin
 * to work on it.
 */
const FLUSH_BYTES = 12 * 1024;
