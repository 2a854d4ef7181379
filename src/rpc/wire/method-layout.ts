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
  const shapesByIndex = new Map<number, string>();
  let totalBytes = 0;
  const pendingTexts = [request, response ?? '', error ?? ''];
  for (let typeText = pendingTexts.pop(); typeText !== undefined; typeText = pendingTexts.pop()) {
    totalBytes += typeText.length;
    if (totalBytes > MAX_LAYOUT_BYTES) return undefined;
    for (const [, indexDigits] of typeText.matchAll(REFERENCE_PATTERN)) {
      const index = Number(indexDigits);
      const shape = shapes[index];
      if (shape === undefined || shapesByIndex.has(index)) continue;
      shapesByIndex.set(index, shape);
      pendingTexts.push(shape);
    }
  }
  return shapesByIndex;
}

function writeLayout(layout: MethodLayout, writer: ByteWriter): void {
  const startPosition = writer.position;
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
  if (writer.position - startPosition > MAX_LAYOUT_BYTES) writer.position = startPosition;
}

/**
 * Reads a layout. Only the shapes that the method uses were sent, each with its original index, so
 * the `shapes` array may have holes.
 */
function readLayout(reader: ByteReader): MethodLayout {
  const request = reader.readString();
  const response = reader.readString();
  const error = reader.readString();
  const shapeCount = reader.readCount(2);
  const shapes: string[] = [];
  for (let i = 0; i < shapeCount; i++) {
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
const REFERENCE_PATTERN = /#(\d+)/gu;

/**
 * An upper bound for the size of the method's name, kind and fingerprint, which precede the layout.
 */
const MAX_HEAD_BYTES = 512;
