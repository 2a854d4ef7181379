import { ByteWriter } from '../util/byte-writer.ts';

/** Unfinished bodies that share a limit: all of a gateway, or those of one connection. */
export interface BodyGroup {
  readonly limitBytes: number;
  bytes: number;
  /** Oldest first. */
  readonly requests: Set<object>;
}

/** The bodies that a gateway is receiving. Above a limit the oldest are dropped: if new ones were refused, stalled clients could lock out all others. */
export class UnfinishedBodies {
  readonly #all: BodyGroup;
  /** By their requests. */
  readonly #bodies = new Map<object, { readonly writer: ByteWriter; groups: readonly BodyGroup[] }>();

  constructor(maxBodyBytes: number) {
    this.#all = { limitBytes: Math.max(LIMIT_BYTES, maxBodyBytes * MIN_BODIES), bytes: 0, requests: new Set() };
  }

  begin(request: object, ofConnection?: BodyGroup): void {
    const groups = ofConnection ? [ofConnection, this.#all] : [this.#all];
    for (const { requests } of groups) requests.add(request);
    this.#bodies.set(request, { writer: new ByteWriter(256), groups });
  }

  /** Keeps the next bytes of a body, unless it was dropped. */
  add(request: object, chunk: Uint8Array): void {
    const body = this.#bodies.get(request);
    if (body === undefined) return;
    body.writer.writeRaw(chunk);
    for (const group of body.groups) group.bytes += chunk.length;
    for (const group of body.groups) while (group.bytes > group.limitBytes) this.take(group.requests.values().next().value as object);
  }

  /** Counts a body only for the gateway from now on. Its connection counts it among the complete ones. False when it was dropped. */
  leaveConnection(request: object): boolean {
    const body = this.#bodies.get(request);
    if (body === undefined) return false;
    for (const group of body.groups) if (group !== this.#all) remove(group, request, body.writer.position);
    body.groups = [this.#all];
    return true;
  }

  /** Forgets a body and returns it; undefined when it was dropped. */
  take(request: object): Buffer | undefined {
    const body = this.#bodies.get(request);
    if (body === undefined) return undefined;
    this.#bodies.delete(request);
    for (const group of body.groups) remove(group, request, body.writer.position);
    return body.writer.view();
  }
}

function remove(group: BodyGroup, request: object, bytes: number): void {
  group.requests.delete(request);
  group.bytes -= bytes;
}

const LIMIT_BYTES = 256 * 1024 * 1024;

/** So many of the largest size always fit. */
const MIN_BODIES = 64;
