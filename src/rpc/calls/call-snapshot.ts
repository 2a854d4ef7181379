// Takes the snapshot of a call's request and options that every channel begins with.

import { isBytes } from '../../base/util/built-ins.ts';
import { isRecord } from '../../codecs/binary/containers.ts';
import type { AnyMethod } from '../../codecs/layout/method.ts';
import { streamsRequests } from '../streams/iteration.ts';
import { SourcedRequests } from '../streams/request-source.ts';
import type { Metadata } from '../wire/metadata.ts';
import { signalOf, withSignal } from './call-signal.ts';
import { type CallOptions, NO_OPTIONS, PUBLIC_OPTIONS } from './channel.ts';
import { snapshotUser } from './identity.ts';
import { SENT_REQUEST } from './internal-options.ts';
import { type RecordOptions, SentRequest } from './sent-request.ts';

/**
 * Returns options that hold the request, the metadata and the other options as they are now. Every
 * channel calls this first. It returns the options of an outer channel unchanged. `openCalls` is
 * the number of the channel's other calls that keep a record meanwhile, and `openBytes` their size.
 */
export function snapshotCall<T extends CallOptions>(
  { method, request, options }: GivenCall & { readonly options: T },
  openCalls = 0,
  openBytes?: number,
): T {
  // Invalid options fail the call later, with the usual message.
  if (typeof options !== 'object' || options === null || Array.isArray(options)) return options;
  if (options === NO_OPTIONS && typeof request !== 'object') return options;
  if (earlierRecord(method, request, options)) return options;
  const copy = options === NO_OPTIONS ? {} : copyOptions(options);
  copy[SENT_REQUEST] = recordRequest({ method, request }, { openCalls, openBytes });
  return copy as T;
}

function copyOptions(options: CallOptions): ReturnType<typeof withSignal> {
  const copy = withSignal(options, signalOf(options));
  // An instance of a class may inherit its options, or have getters for them.
  if (Object.getPrototypeOf(options) !== Object.prototype)
    for (const name in PUBLIC_OPTIONS)
      if (name !== 'signal' && name in options) Reflect.set(copy, name, Reflect.get(options, name));
  if (copy.metadata !== undefined) copy.metadata = copyMetadata(copy.metadata);
  if (copy.user) copy.user = snapshotUser(copy.user);
  return copy;
}

interface GivenCall {
  readonly method: AnyMethod;
  readonly request: unknown;
}

/** Returns the outcome of a unary call, and keeps the bytes of its request until then. */
export function holdRecord<T>(options: CallOptions, outcome: Promise<T>): Promise<T> {
  return options?.[SENT_REQUEST]?.holdUntil(outcome) ?? outcome;
}

/** Records a request, or the parameters of an upload, as they are now. */
export function recordRequest({ method, request }: GivenCall, options: RecordOptions): SentRequest {
  if (request instanceof SourcedRequests) request.keepParameters?.(method.request);
  const codec = streamsRequests(method) ? undefined : method.request;
  const { openCalls = 0, openBytes, mayPool = method.kind === 'unary' } = options;
  return new SentRequest(codec, request, { openCalls, openBytes, mayPool });
}

/** Returns what an outer channel has recorded of this request. */
export function earlierRecord(method: AnyMethod, request: unknown, options: CallOptions): SentRequest | undefined {
  const sent = options[SENT_REQUEST];
  return sent?.isFor(streamsRequests(method) ? undefined : method.request, request) ? sent : undefined;
}

/** Copies metadata and its byte values. Invalid metadata is left for the call to refuse. */
export function copyMetadata(metadata: Metadata): Metadata {
  if (!isRecord(metadata)) return metadata;
  const copy = { ...metadata };
  for (const key in copy) if (isBytes(copy[key]) && copy[key].length > 0) copy[key] = new Uint8Array(copy[key]);
  return copy;
}
