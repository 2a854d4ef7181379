import { type ByteReader, MalformedBytesError } from '../../base/util/byte-reader.ts';
import type { ByteWriter } from '../../base/util/byte-writer.ts';
import { MAX_LAYOUT_BYTES, MAX_METHOD_NAME_BYTES } from './frame.ts';
import { type HelloMethod, readMethod, writeMethod } from './hello.ts';
import type { Codec, MethodDescriptor, MethodLayout } from './method.ts';

/**
 * A server's description of one method. A client requests it when its own fingerprint of the method
 * differs from the server's.
 */
export interface ServedLayout {
  readonly method: HelloMethod;
  /** Absent for raw methods, and for a layout above {@link MAX_LAYOUT_BYTES}. */
  readonly layout: MethodLayout | undefined;
}

const nameCodec: Codec<string> = {
  encode: (name, writer) => writer.writeString(name),
  decode: (reader) => reader.readString(MAX_METHOD_NAME_BYTES),
};

/**
 * Encodes the response of `rpcnet.layout`. The message is empty if the server does not have the
 * requested method.
 */
const layoutCodec: Codec<ServedLayout | undefined> = {
  encode(served, writer) {
    if (served === undefined) return;
    writeMethod(served.method, writer);
    const { layout } = served;
    if (layout !== undefined) writeLayout(layout, writer);
  },
  decode(reader) {
    if (reader.remaining > MAX_LAYOUT_BYTES + MAX_HEAD_BYTES)
      throw new MalformedBytesError(`a layout of ${reader.remaining} bytes`);
    if (reader.remaining === 0) return undefined;
    const method = readMethod(reader);
    return { method, layout: reader.remaining === 0 ? undefined : readLayout(reader) };
  },
};

/**
 * The built-in method that returns the layout (wire schema) of a method, given its name. Every
 * server provides it, but does not list it in HELLO.
 */
export const layoutMethod: MethodDescriptor<string, ServedLayout | undefined> = {
  name: 'rpcnet.layout',
  kind: 'unary',
  request: nameCodec,
  response: layoutCodec,
  fingerprint: '',
  idempotent: true,
};

/**
 * Returns the shared types (`shapes`) that a method's messages refer to, directly or indirectly.
 * Returns undefined if their total size exceeds {@link MAX_LAYOUT_BYTES}.
 */
function reachableShapes({ request, response, error, shapes }: MethodLayout): ReadonlyMap<number, string> | undefined {
  const reached = new Map<number, string>();
  let bytes = 0;
  const queue = [request, response ?? '', error ?? ''];
  for (let text = queue.pop(); text !== undefined; text = queue.pop()) {
    bytes += text.length;
    if (bytes > MAX_LAYOUT_BYTES) return undefined;
    for (const [, digits] of text.matchAll(REFERENCES)) {
      const index = Number(digits);
      const shape = shapes[index];
      if (shape === undefined || reached.has(index)) continue;
      reached.set(index, shape);
      queue.push(shape);
    }
  }
  return reached;
}

function writeLayout(layout: MethodLayout, writer: ByteWriter): void {
  const start = writer.position;
  const shapes = reachableShapes(layout);
  if (shapes === undefined) return;
  writer.writeString(layout.request);
  writer.writeString(layout.response ?? '');
  writer.writeString(layout.error ?? '');
  writer.writeVarint(shapes.size);
  for (const [index, shape] of shapes) {
    writer.writeVarint(index);
    writer.writeString(shape);
  }
  // Check the size again in bytes. `reachableShapes` counted UTF-16 code units, and characters
  // outside ASCII take more than one byte.
  if (writer.position - start > MAX_LAYOUT_BYTES) writer.position = start;
}

/**
 * Reads a layout. Only the shapes that the method uses were sent, each with its original index, so
 * the `shapes` array may have holes.
 */
function readLayout(reader: ByteReader): MethodLayout {
  const request = reader.readString();
  const response = reader.readString();
  const error = reader.readString();
  const count = reader.readCount(2);
  const shapes: string[] = [];
  for (let i = 0; i < count; i++) {
    const index = reader.readVarint();
    if (index >= MAX_LAYOUT_BYTES) throw new MalformedBytesError(`a layout has no shape ${index}`);
    shapes[index] = reader.readString();
  }
  return { request, ...(response === '' ? {} : { response }), ...(error === '' ? {} : { error }), shapes };
}

/**
 * Matches a reference to a shape, such as `#3`. It may also match inside a quoted name, which is
 * harmless: an unneeded shape is sent.
 */
const REFERENCES = /#(\d+)/gu;

/**
 * An upper bound for the size of the method's name, kind and fingerprint, which precede the layout.
 */
const MAX_HEAD_BYTES = 512;
