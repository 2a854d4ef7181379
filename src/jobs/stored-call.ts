// The form in which Redis holds a job's call, label and error. Requests, items and error details
// stay in the method's own encoding, so an older runner loses no field, and no schema is applied twice.
import type { ErrorCode } from '../base/errors/codes.ts';
import { callOutcome, RpcError } from '../base/errors/rpc-error.ts';
import { ByteReader } from '../base/util/byte-reader.ts';
import { ByteWriter } from '../base/util/byte-writer.ts';
import { readAny, writeAny } from '../codecs/binary/any.ts';
import { toEncodeError } from '../codecs/binary/mismatch.ts';
import { type AnyMethod, bytesCodec, type Codec } from '../codecs/layout/method.ts';
import type { User } from '../rpc/calls/identity.ts';
import { streamsRequests } from '../rpc/streams/iteration.ts';
import type { Metadata } from '../rpc/wire/metadata.ts';
import type { JobError, JobStatus } from './job-methods.ts';
import type { StoredJob } from './job-record.ts';

/** The field `call` of a job. */
export interface StoredCall {
  readonly request: Uint8Array;
  readonly metadata: Metadata;
  readonly user?: User;
}

/** The field `error` of a job. `details` is the encoded error that the method declares. */
export interface StoredError {
  readonly message: string;
  readonly details?: Uint8Array | undefined;
}

export function pack(value: StoredCall | StoredError): Buffer {
  const writer = new ByteWriter(256);
  writeAny(writer, value);
  return writer.view();
}

export function unpackCall(bytes: Buffer): StoredCall {
  return readAny(new ByteReader(bytes)) as StoredCall;
}

/** @throws RpcError `INVALID_ARGUMENT` for a label that is too large, or is not plain data */
export function packLabel(label: unknown): Buffer {
  const writer = new ByteWriter(64);
  try {
    if (label !== undefined) writeAny(writer, label);
  } catch (error) {
    throw toEncodeError('a job', 'label', error);
  }
  if (writer.position <= MAX_LABEL_BYTES) return writer.view();
  const message = `The label has ${writer.position} bytes, and may have ${MAX_LABEL_BYTES}: shorten it, and put larger data into the request`;
  throw new RpcError('INVALID_ARGUMENT', message);
}

/**
 * Returns the fields that a caller may see, except for those that the method's codecs must decode.
 */
export function toStatus<TLabel>(job: StoredJob): JobStatus<TLabel, never, never> {
  const { id, state, lacksWorker, label, position, items, firstItemOfRun, code, submittedAt, startedAt, endedAt } = job;
  return {
    id,
    state: state === 'running' && lacksWorker ? 'waiting' : state,
    ...(label?.length && { label: decode({ decode: readAny }, label) as TLabel }),
    ...(position && { position }),
    items,
    ...(state === 'running' && firstItemOfRun && { firstItemOfRun }),
    ...(code && { code }),
    submittedAt,
    ...(startedAt && { startedAt }),
    ...(endedAt && { endedAt }),
  };
}

/** Returns the error of a job that has failed or was cancelled. */
export async function errorOf(job: StoredJob, method: Pick<AnyMethod, 'name' | 'error'>): Promise<RpcError> {
  const { message, details } = storedErrorOf(job);
  const decoded = details && method.error ? await decode(method.error, details) : details;
  return toJobError({ code: job.code, message, details: decoded }, method.name);
}

/** A job's error is final, so it is never retryable. */
export function toJobError(error: JobError & { readonly code: ErrorCode | undefined }, method?: string): RpcError {
  const { code = 'ABORTED', message, details } = error;
  return callOutcome(new RpcError(code, message, { details, retryable: false, ...(method && { method }) }));
}

export function storedErrorOf({ code, error }: StoredJob): StoredError {
  if (error?.length) return readAny(new ByteReader(error)) as StoredError;
  // The script itself has ended the job, and stores no message.
  return { message: code === 'DATA_LOSS' ? "Redis has lost some of the job's items" : 'The job was cancelled' };
}

/** Returns a method that sends the requests of {@link toRawRequest} as they are, and receives bytes. */
export function toRawMethod(method: AnyMethod): AnyMethod {
  const request: AnyMethod['request'] = {
    ...method.request,
    encode(value, writer) {
      const bytes = value?.[STORED_BYTES] ?? value?.$parameters?.[STORED_BYTES];
      // A request that `resume` has made has no stored bytes.
      return bytes ? writer.writeRaw(bytes) : method.request.encode(value, writer);
    },
    decodeAsSent: (reader) => ({ [STORED_BYTES]: reader.readRest() }),
  };
  return { ...method, request, response: bytesCodec, error: bytesCodec };
}

/** The request also has its fields if the pool must read a routing key from them. */
export function toRawRequest(method: AnyMethod, bytes: Uint8Array): object {
  const fields = method.ownerOf ? (readParameters(method, bytes) as object) : undefined;
  return { ...fields, [STORED_BYTES]: bytes };
}

/** Returns the parameters as they were submitted. Only the worker applies a schema. */
export function readParameters(method: AnyMethod, bytes: Uint8Array): unknown {
  if (streamsRequests(method) && !method.upload) return undefined;
  const request = decode({ decode: method.request.decodeAsSent ?? method.request.decode }, bytes);
  return method.upload ? request.$parameters : request;
}

/** The bytes are copied, because a decoded value may be a view that the program then changes. */
export function decode<T>(codec: Pick<Codec<T>, 'decode'>, bytes: Uint8Array): T {
  return codec.decode(new ByteReader(Buffer.from(bytes)));
}

/** Every status has the label, and a list has 100 of them. */
const MAX_LABEL_BYTES = 1_024;
const STORED_BYTES = Symbol('stored request');
