import { codeFromNumber, ERROR_CODES, type ErrorCode } from '../../base/errors/codes.ts';
import { isError, peerError, type RpcError, textOf, UNREADABLE } from '../../base/errors/rpc-error.ts';
import { type ByteReader, MalformedBytesError } from '../../base/util/byte-reader.ts';
import type { ByteWriter } from '../../base/util/byte-writer.ts';
import {
  DEFAULT_MAX_METADATA_BYTES,
  FrameFlag,
  MAX_ERROR_DETAILS_BYTES,
  MAX_ERROR_MESSAGE_CHARACTERS,
} from './frame.ts';
import { type HelloMethod, readMethod, writeMethod } from './hello.ts';
import { checkMetadata, type Metadata, NO_METADATA, readMetadata, writeMetadata } from './metadata.ts';

/** An error on the wire. Stack and cause are not sent. */
export interface ErrorPayload {
  readonly code: ErrorCode;
  readonly message: string;
  readonly retryable: boolean;
  readonly metadata: Metadata;
  /** How long to wait before a retry; undefined when the error has no hint. */
  readonly retryAfterMs: number | undefined;
  /**
   * Encoded by the service's error codec, or raw; undefined when there are none. A copy, because
   * the application gets it.
   */
  readonly details: Buffer | undefined;
}

/**
 * Appends an error. It always fits a frame: details and metadata above their limits are dropped,
 * and the message says so.
 */
export function writeError(error: RpcError, details: Uint8Array | undefined, writer: ByteWriter): void {
  const kept = details && details.length <= MAX_ERROR_DETAILS_BYTES ? details : undefined;
  const { metadata, loss } = metadataOnWire(error);
  writer.writeUint8(ERROR_CODES[error.code]);
  writer.writeUint8((error.retryable ? RETRYABLE : 0) | (kept ? HAS_DETAILS : 0));
  writer.writeString(messageOnWire(error, details !== undefined && !kept ? details.length : 0) + loss);
  writeMetadata(metadata, writer);
  // Bytes that were transferred to another thread are empty, and copying them throws.
  if (kept && kept.length > 0) writer.writeRaw(kept);
}

/**
 * Reads an error. Metadata above the limit is dropped, and the message says so. @throws
 * MalformedBytesError
 */
export function readError(reader: ByteReader, maxMetadataBytes?: number): ErrorPayload {
  const code = codeFromNumber(reader.readUint8());
  const bits = reader.readUint8();
  const message = reader.readString();
  const { metadata: sent, loss } = readErrorMetadata(reader, maxMetadataBytes);
  const { metadata, retryAfterMs } = takeRetryAfter(Object.keys(sent).length === 0 ? NO_METADATA : sent);
  return {
    code,
    message: message + loss,
    retryable: (bits & RETRYABLE) !== 0,
    metadata,
    retryAfterMs,
    details: (bits & HAS_DETAILS) !== 0 ? Buffer.from(new Uint8Array(reader.readRest()).buffer) : undefined,
  };
}

function messageOnWire(error: RpcError, lostDetailsBytes: number): string {
  const text = textOf(error.message).toWellFormed();
  const cut =
    text.length > MAX_ERROR_MESSAGE_CHARACTERS
      ? `${text.slice(0, MAX_ERROR_MESSAGE_CHARACTERS).toWellFormed()}…`
      : text;
  if (lostDetailsBytes === 0) return cut;
  return `${cut} (details dropped: ${lostDetailsBytes} bytes exceed the limit of ${MAX_ERROR_DETAILS_BYTES})`;
}

/** Invalid metadata must not hide the error it belongs to. */
function metadataOnWire(error: RpcError): { readonly metadata: Metadata; readonly loss: string } {
  const hint = retryAfterText(error.retryAfterMs);
  const own = hint === undefined ? NO_METADATA : { [RETRY_AFTER_KEY]: hint };
  const all = hint === undefined ? error.metadata : { ...error.metadata, ...own };
  if (all === NO_METADATA) return { metadata: NO_METADATA, loss: '' };
  try {
    checkMetadata(all, DEFAULT_MAX_METADATA_BYTES);
    return { metadata: all, loss: '' };
  } catch (thrown) {
    return { metadata: own, loss: lossOf(thrown) };
  }
}

function readErrorMetadata(
  reader: ByteReader,
  maxBytes: number | undefined,
): { readonly metadata: Metadata; readonly loss: string } {
  try {
    return { metadata: readMetadata(reader, maxBytes), loss: '' };
  } catch (thrown) {
    if (thrown instanceof MalformedBytesError) throw thrown;
    return { metadata: NO_METADATA, loss: lossOf(thrown) };
  }
}

function lossOf(thrown: unknown): string {
  const reason = isError(thrown) ? thrown.message : String(thrown);
  return ` (metadata dropped: ${reason.slice(0, 200).toWellFormed()})`;
}

/** Whole milliseconds, at most a day; undefined for anything that is not a duration. */
function retryAfterText(retryAfterMs: number | undefined): string | undefined {
  if (retryAfterMs === undefined || !Number.isFinite(retryAfterMs) || retryAfterMs < 0) return undefined;
  return String(Math.min(MAX_RETRY_AFTER_MS, Math.ceil(retryAfterMs)));
}

/** Removes the hint from the metadata: the application does not see it there. */
function takeRetryAfter(metadata: Metadata): {
  readonly metadata: Metadata;
  readonly retryAfterMs: number | undefined;
} {
  if (metadata === NO_METADATA || metadata[RETRY_AFTER_KEY] === undefined) return { metadata, retryAfterMs: undefined };
  const { [RETRY_AFTER_KEY]: text, ...rest } = metadata;
  const isHint = typeof text === 'string' && /^\d{1,9}$/u.test(text);
  return {
    metadata: Object.keys(rest).length === 0 ? NO_METADATA : rest,
    retryAfterMs: isHint ? Math.min(MAX_RETRY_AFTER_MS, Number(text)) : undefined,
  };
}

/** The reserved metadata key for {@link RpcError.retryAfterMs}, as decimal digits. */
const RETRY_AFTER_KEY = 'rpcnet-retry-after-ms';

/** A hint above a day counts as a day. */
const MAX_RETRY_AFTER_MS = 86_400_000;

const RETRYABLE = 1;
const HAS_DETAILS = 2;

/** The part of a REQUEST before its message. */
export interface RequestHead {
  /**
   * The method's index in the server's HELLO, or its description when HELLO did not announce it.
   */
  readonly method: number | HelloMethod;
  /** Milliseconds until the caller's deadline; Infinity without one. */
  readonly remainingMs: number;
  readonly metadata: Metadata;
}

/**
 * Appends the head and returns the frame flags for its parts.
 * @throws RpcError for invalid metadata
 */
export function writeRequestHead(head: RequestHead, writer: ByteWriter, maxMetadataBytes?: number): number {
  let flags = 0;
  if (typeof head.method === 'number') {
    writer.writeVarint(head.method);
  } else {
    writeMethod(head.method, writer);
    flags |= FrameFlag.NAMED;
  }
  if (head.remainingMs !== Number.POSITIVE_INFINITY) {
    writer.writeVarint(Math.min(MAX_REMAINING_MS, Math.max(0, Math.ceil(head.remainingMs))));
    flags |= FrameFlag.DEADLINE;
  }
  if (head.metadata !== NO_METADATA) {
    writeMetadata(head.metadata, writer, maxMetadataBytes);
    flags |= FrameFlag.METADATA;
  }
  return flags;
}

/**
 * Reads the parts that the frame's flags indicate. @throws MalformedBytesError; RpcError
 * `RESOURCE_EXHAUSTED` for metadata above the limit.
 */
export function readRequestHead(flags: number, reader: ByteReader, maxMetadataBytes?: number): RequestHead {
  const method = (flags & FrameFlag.NAMED) === 0 ? reader.readVarint() : readMethod(reader);
  const remainingMs = (flags & FrameFlag.DEADLINE) === 0 ? Number.POSITIVE_INFINITY : reader.readVarint();
  const metadata = (flags & FrameFlag.METADATA) === 0 ? NO_METADATA : readMetadata(reader, maxMetadataBytes);
  return { method, remainingMs, metadata };
}

/**
 * The metadata key for the priority of a call: a decimal number, higher for more important calls.
 */
export const PRIORITY_KEY = 'rpcnet-priority';

/**
 * In the metadata of an error: what ran the call has crashed, although the connection lives. The
 * call may be the cause.
 */
export const CRASHED_KEY = 'rpcnet-crashed';

/** A hundred years. */
const MAX_REMAINING_MS = 3_155_760_000_000;

/**
 * The details of an error with which the server itself refused a call. No handler ran, so the call
 * is safe to send elsewhere.
 */
export interface RefusalDetails {
  /**
   * `readOnly`: the server currently accepts only methods that are marked safe. `unreadable`: its
   * definition refuses the request.
   */
  readonly reason: string;
}

/**
 * The error for a refused call. The reason is sent as metadata, because details belong to the
 * service.
 */
export function refusedBecause(reason: 'readOnly', message: string, retryAfterMs: number): RpcError {
  const details: RefusalDetails = { reason };
  return peerError('UNAVAILABLE', message, {
    notTaken: true,
    retryAfterMs,
    details,
    metadata: { [REFUSAL_REASON_KEY]: reason },
  });
}

/** The error that a server sends for a request that it cannot read, if no handler has begun. */
export function refusedAsUnreadable(message: string): RpcError {
  return peerError('INVALID_ARGUMENT', message, { notTaken: true, metadata: { [REFUSAL_REASON_KEY]: UNREADABLE } });
}

/**
 * The message for a request that cannot be read. Callers recognize the error of an earlier release
 * by it.
 */
export function malformedText(method: string, problem: string): string {
  return `The request of ${method} is malformed: ${problem}`;
}

/** Removes the reason from the metadata of a refusal: the application finds it in the details. */
export function takeRefusalReason(metadata: Metadata): {
  readonly metadata: Metadata;
  readonly details: RefusalDetails | undefined;
} {
  const { [REFUSAL_REASON_KEY]: reason, ...rest } = metadata;
  if (typeof reason !== 'string') return { metadata, details: undefined };
  return { metadata: rest, details: { reason } };
}

/** The reserved metadata key for the reason of a refusal. */
const REFUSAL_REASON_KEY = 'rpcnet-refusal-reason';
