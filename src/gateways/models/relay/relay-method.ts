/**
 * This folder has what a gateway and its workers say to each other. Its main part is one method,
 * which carries an HTTP request and streams its response.
 */

import { RpcError } from '../../../base/errors/rpc-error.ts';
import { type ByteReader, MalformedBytesError } from '../../../base/util/byte-reader.ts';
import type { ByteWriter } from '../../../base/util/byte-writer.ts';
import { MODEL_SERVICE, SERVER_TAG } from '../../../cluster/admin/model-tags.ts';
import type { Worker } from '../../../cluster/pool/routing/worker.ts';
import type { CallContext, ServiceRegistration } from '../../../rpc/service.ts';
import type { Metadata } from '../../../rpc/wire/metadata.ts';
import type { MethodDescriptor } from '../../../rpc/wire/method.ts';

export type HeaderList = readonly (readonly [name: string, value: string])[];

/** An HTTP request on its way to a server. */
export interface RelayedRequest {
  readonly method: string;
  /** The path with its query. */
  readonly target: string;
  readonly headers: HeaderList;
  readonly body: Uint8Array;
}

export interface ResponseHead {
  readonly status: number;
  readonly headers: HeaderList;
}

/**
 * A part of an HTTP response. The head travels with the first bytes, so that a call which breaks
 * off before them can simply be repeated.
 */
export interface ResponsePart {
  readonly head?: ResponseHead | undefined;
  readonly bytes: Uint8Array;
}

/**
 * The method that relays an HTTP request to a model server. The wire layout is in
 * `docs/internals/protocol.md`.
 */
export const relayMethod: MethodDescriptor<RelayedRequest, ResponsePart> = {
  name: `${MODEL_SERVICE}.send`,
  kind: 'serverStreaming',
  fingerprint: '',
  request: {
    encode({ method, target, headers, body }, writer) {
      writer.writeString(method);
      writer.writeString(target);
      writeHeaders(headers, writer);
      writer.writeRaw(body);
    },
    decode: (reader) => ({
      method: reader.readString(),
      target: reader.readString(),
      headers: readHeaders(reader),
      body: reader.readRest(),
    }),
  },
  response: {
    encode({ head, bytes }, writer) {
      writer.writeVarint(head?.status ?? 0);
      if (head) writeHeaders(head.headers, writer);
      writer.writeRaw(bytes);
    },
    decode(reader) {
      const status = reader.readVarint();
      if (status !== 0 && (status < 200 || status > 999)) throw new MalformedBytesError(`the HTTP status ${status}`);
      return { head: status === 0 ? undefined : { status, headers: readHeaders(reader) }, bytes: reader.readRest() };
    },
  },
};

/**
 * As {@link relayMethod}, for the routes that run no model. It is no part of the service, so its
 * calls take no slot.
 */
export const slotlessMethod: MethodDescriptor<RelayedRequest, ResponsePart> = {
  ...relayMethod,
  name: 'rpcnet.models.sendSlotless',
};

/** The tag of a worker that has {@link slotlessMethod}. */
export const SLOTLESS_TAG = 'modelSlotless';

/** The service of a worker that answers relayed requests. */
export function relayService(
  handle: (request: RelayedRequest, context: CallContext) => AsyncIterable<ResponsePart>,
): ServiceRegistration {
  return { name: MODEL_SERVICE, methods: [{ kind: 'serverStreaming', method: relayMethod, handle }] };
}

/**
 * The headers of a message, from `rawHeaders`, without those that belong to its connection (RFC
 * 9110, 7.6.1) or to its encoding there.
 */
export function endToEndHeaders(raw: readonly string[]): HeaderList {
  const headers: [string, string][] = [];
  const named: string[] = [];
  for (let at = 0; at < raw.length; at += 2) {
    const name = (raw[at] as string).toLowerCase();
    const value = raw[at + 1] as string;
    if (!HOP_BY_HOP.test(name)) headers.push([name, value]);
    else if (name === 'connection' && value !== 'keep-alive') named.push(...value.toLowerCase().split(/\s*,\s*/u));
  }
  return named.length === 0 ? headers : headers.filter(([name]) => !named.includes(name));
}

export function headerOf(headers: HeaderList, name: string): string | undefined {
  return headers.find(([own]) => own === name)?.[1];
}

/** The request asks for what this worker does not serve. */
export function unlistedPath(path: string, paths: readonly string[]): RpcError {
  return new RpcError('NOT_FOUND', `${UNLISTED_PATH} ${path}. It offers ${paths.join(', ')}`);
}

/** Gateways recognize this beginning of the message, so it must stay as it is. */
export const UNLISTED_PATH = 'The server of this model does not offer';

/**
 * The metadata of a gateway that wants each response as it is. Those of commit 2dc8f708 expect a
 * refusal in place of a 503, and would pass a `Content-Length` on with a body that they have
 * changed.
 */
export const VERBATIM_KEY = 'rpcnet-verbatim';
export const VERBATIM: Metadata = { [VERBATIM_KEY]: '1' };

/**
 * How the log names a worker. `node` is that of a sidecar: behind tunnels or in containers, several
 * servers can have one address.
 */
export type ServerNames = { readonly server: string; readonly node: string | undefined };

export function serverNames(worker: Pick<Worker, 'tags' | 'label' | 'nodeId'>): ServerNames {
  const server = worker.tags[SERVER_TAG] ?? worker.label;
  return { server, node: worker.nodeId === server ? undefined : worker.nodeId };
}

function writeHeaders(headers: HeaderList, writer: ByteWriter): void {
  writer.writeVarint(headers.length);
  for (const [name, value] of headers) {
    writer.writeString(name);
    writer.writeString(value);
  }
}

function readHeaders(reader: ByteReader): HeaderList {
  const headers: [string, string][] = [];
  for (let left = reader.readCount(2, HEADER_MEMORY_BYTES); left > 0; left--)
    headers.push([reader.readString(), reader.readString()]);
  return headers;
}

const HEADER_MEMORY_BYTES = 64;
const HOP_BY_HOP =
  /^(?:connection|keep-alive|proxy-.*|te|trailer|transfer-encoding|upgrade|host|expect|content-length|accept-encoding)$/u;
