import Module from 'node:module';
import type { Worker } from 'node:worker_threads';
import type { CallEnvironment } from '../call/call-settings.ts';
import { ClientCalls } from '../call/client-calls.ts';
import type { CallOwner } from '../call/server-call.ts';
import { peerError, RpcError } from '../errors/rpc-error.ts';
import type { Logger } from '../ports/environment.ts';
import type { Peer } from '../ports/transport.ts';
import type { CallHandle, CallOptions } from '../rpc/channel.ts';
import type { HandlerContext } from '../rpc/handler-call.ts';
import { streamsResponses } from '../rpc/iteration.ts';
import { type CallHolder, type OutgoingCall, UnaryCall } from '../rpc/outgoing-call.ts';
import { StreamingCall } from '../rpc/streaming-call.ts';
import { onAbort } from '../util/abort.ts';
import { OWN_FILE } from '../util/own-file.ts';
import { Deferred } from '../util/wait.ts';
import type { Metadata } from '../wire/metadata.ts';
import type { AnyMethod } from '../wire/method.ts';
import { CRASHED_KEY } from '../wire/payloads.ts';
import { mapItems } from './decoded-messages.ts';
import {
  createLinkEnvironment,
  linkSettings,
  type NoteToServer,
  type NoteToThread,
  type Parcel,
  PortConnection,
  processNow,
  type ServiceSource,
  type ThreadSetup,
} from './thread-link.ts';

interface ThreadOptions {
  readonly main: URL;
  readonly source: ServiceSource;
  readonly maxMetadataBytes: number;
  readonly logger: Logger;
}

interface ThreadEvents {
  onReady(): void;
  /** `reason` is what the thread threw, or a text. */
  onEnded(reason: unknown): void;
}

/**
 * One thread of a service as the server's thread sees it: the client of the link.
 *
 * States: loading (until the thread's HELLO), ready, ended. It keeps the process alive only while it loads or has calls.
 */
export class ServiceThread {
  readonly #options: ThreadOptions;
  readonly #worker: Worker;
  readonly #connection: PortConnection<NoteToThread>;
  readonly #calls: ClientCalls;
  readonly #holder: CallHolder;
  /** Cancelled calls whose handlers may still run, by id. */
  readonly #cancelled = new Map<number, Deferred<void>>();
  readonly #callerIds = new WeakMap<CallOwner, number>();
  /** Calls keep their connection in memory, so the thread is told when neither is left. */
  readonly #goneCallers = new FinalizationRegistry<number>((callerId) => this.#connection.post({ kind: 'callerRemoved', callerId }));
  #lastCallerId = 0;
  #crash: unknown;
  #hasExited = false;

  constructor(options: ThreadOptions, events: ThreadEvents) {
    const { main, source, maxMetadataBytes } = options;
    // Loaded at its first use, because it takes 50 KB of heap.
    const threads = Module.createRequire(OWN_FILE)('node:worker_threads') as typeof import('node:worker_threads');
    const { port1: port, port2 } = new threads.MessageChannel();
    const workerData: ThreadSetup = { port: port2, source, maxMetadataBytes };
    const environment = createLinkEnvironment();
    this.#options = options;
    this.#holder = createHolder(environment);
    this.#worker = new threads.Worker(toEntry(main), { workerData, transferList: [port2], name: source.name });
    this.#connection = new PortConnection(port, (reason) => {
      this.#crash ??= reason;
      void this.#worker.terminate();
    });
    const onOpen = (): void => {
      this.#unrefIfIdle();
      events.onReady();
    };
    const callEvents = { onOpen, onCallEnded: () => this.#unrefIfIdle(), onDraining: () => undefined, onClosed: () => undefined };
    this.#calls = new ClientCalls(this.#connection, callEvents, { settings: linkSettings(maxMetadataBytes), environment });
    port.on('message', (message) => this.#receive(message)).unref();
    this.#worker.on('error', (error) => {
      this.#crash ??= error;
    });
    this.#worker.on('exit', (code) => {
      // What the thread sent before its end still counts.
      for (let left = threads.receiveMessageOnPort(port); left; left = threads.receiveMessageOnPort(port)) this.#receive(left.message);
      this.#hasExited = true;
      port.close();
      this.#connection.end('the thread has ended');
      for (const handler of this.#cancelled.values()) handler.resolve();
      events.onEnded(this.#crash ?? `it exited with code ${code}`);
    });
  }

  get isReady(): boolean {
    return this.#calls.isUsable;
  }

  /** How many handlers run or wait in the thread. */
  get load(): number {
    return this.#calls.inFlight + this.#cancelled.size;
  }

  /** Relays a call. Returns a promise of the response or the stream of responses, as bytes. */
  call(method: AnyMethod, request: unknown, context: HandlerContext): unknown {
    const { ended, metadata, call: served } = context;
    if (ended !== undefined) throw ended;
    const handle: CallHandle = { call: undefined, cancelled: undefined, onEnded: (error) => error && this.#onFailed(call, error, context) };
    const options: CallOptions = method.kind === 'unary' ? { metadata, handle } : { metadata, handle, isRelaying: () => !served.isEnded };
    const call = new (streamsResponses(method) ? RelayedStreamingCall : RelayedUnaryCall)(method, request, options);
    call.context = context;
    context.whenAborted((error) => call.cancel(error));
    const callerId = this.#callerIdOf(served.owner, context.peer);
    this.#connection.postWithNext({
      kind: 'call',
      callId: this.#calls.lastId + 1,
      callerId,
      deadlineAt: processNow() + context.remainingMs(),
    });
    this.#worker.ref();
    const fail = (error: unknown): never => {
      throw this.#toHandlerError(RpcError.from(error));
    };
    if (call instanceof UnaryCall) return call.run(this.#holder, this.#calls, 0).catch(fail);
    return mapItems(call.open(this.#holder, { connection: this.#calls, timeoutMs: 0 }), (item) => item, fail);
  }

  /** Resolves when the thread has ended. */
  async terminate(): Promise<void> {
    await this.#worker.terminate();
  }

  #receive(parcel: Parcel<NoteToServer>): void {
    this.#connection.receive(parcel, (note) => {
      if (note.kind === 'log') this.#options.logger[note.level](note.message, note.fields);
      else this.#onHandlerEnded(note.callId);
    });
  }

  #onHandlerEnded(callId: number): void {
    this.#cancelled.get(callId)?.resolve();
    this.#cancelled.delete(callId);
    this.#unrefIfIdle();
  }

  #unrefIfIdle(): void {
    if (this.load === 0) this.#worker.unref();
  }

  #callerIdOf(owner: CallOwner, peer: Peer): number {
    const known = this.#callerIds.get(owner);
    if (known !== undefined) return known;
    const callerId = ++this.#lastCallerId;
    this.#callerIds.set(owner, callerId);
    this.#goneCallers.register(owner, callerId);
    this.#connection.post({ kind: 'callerAdded', callerId, peer: copyPeer(peer) });
    const onClosing = (): void => this.#connection.post({ kind: 'callerClosing', callerId });
    if (owner.closing.aborted) onClosing();
    else onAbort(owner.closing, onClosing);
    return callerId;
  }

  /** If this side has cancelled the call, it keeps its slot until its handler in the thread has ended. */
  #onFailed({ id: callId, sender }: OutgoingCall, { code, message }: RpcError, context: HandlerContext): void {
    const isCancelled = context.ended !== undefined || code === 'CANCELLED' || sender?.hasFailed;
    if (!isCancelled || this.#hasExited) return;
    const handler = new Deferred<void>();
    this.#cancelled.set(callId, handler);
    this.#worker.ref();
    context.call.followHandler(handler.promise);
    this.#connection.post({ kind: 'cancel', callId, code, message });
  }

  /** The server hides the outcome of a handler's own calls from the caller. This one is the handler's error, so it is made anew. */
  #toHandlerError(error: RpcError): RpcError {
    // Each call has its own copy of the connection's error.
    if (error.message === this.#calls.connection.closed?.message)
      return peerError('UNAVAILABLE', `The thread of ${this.#options.source.name} has ended; the server's log says why`, {
        metadata: { [CRASHED_KEY]: 'thread' },
      });
    const { code, message, details, metadata, retryable, retryAfterMs } = error;
    return peerError(code, message, { details, metadata, retryable, retryAfterMs });
  }
}

/** The option `onResponseMetadata` would bind an async context for each call, which costs more than the rest of the relay. */
class RelayedUnaryCall extends UnaryCall {
  context: HandlerContext | undefined;

  override onMetadata(metadata: Metadata): void {
    this.context?.setResponseMetadata(metadata);
  }
}

class RelayedStreamingCall extends StreamingCall {
  context: HandlerContext | undefined;

  override onMetadata(metadata: Metadata): void {
    this.context?.setResponseMetadata(metadata);
  }
}

/** A thread inherits the flags of the process, and with `--input-type` it could not start from a file. */
function toEntry(main: URL): URL {
  return new URL(`data:text/javascript,${encodeURIComponent(`import ${JSON.stringify(main.href)};`)}`);
}

/** A call is never made again, which its holder says by being closed. */
function createHolder(runtime: CallEnvironment): CallHolder {
  const place = (): Promise<never> => Promise.reject(new RpcError('INTERNAL', 'A call to a thread cannot be made again'));
  return { state: 'closed', repeatsLostCalls: false, runtime, place };
}

/** A transport's peer may have getters, and bytes that are a view of other memory. */
function copyPeer({ address, certificate }: Peer): Peer {
  if (certificate === undefined) return { address };
  const { commonName, subjectNames, fingerprint256, raw, isSelfSigned } = certificate;
  const signed = isSelfSigned === undefined ? {} : { isSelfSigned };
  return { address, certificate: { commonName, subjectNames, fingerprint256, raw: new Uint8Array(raw), ...signed } };
}
