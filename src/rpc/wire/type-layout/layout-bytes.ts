import { type ByteReader, MalformedBytesError } from '../../../base/util/byte-reader.ts';
import { ByteWriter } from '../../../base/util/byte-writer.ts';
import type { MethodLayout } from '../method.ts';

/**
 * The size limit for the layout (wire schema) of a method that a server sends. 1 MiB is enough for
 * 50,000 fields.
 */
export const MAX_LAYOUT_BYTES = 1_048_576;

/** The size limit for a layout if the client's request states none. */
export const DEFAULT_LAYOUT_BYTES = 65_536;

/** Returns the size of a layout on the wire. */
export function layoutBytes(layout: MethodLayout): number {
  const writer = new ByteWriter();
  writeLayout(layout, writer);
  return writer.position;
}

/** Returns the shared types (`shapes`) that a method's messages refer to, directly or not. */
function reachableShapes({ request, response, error, shapes }: MethodLayout): ReadonlyMap<number, string> {
  const shapesByIndex = new Map<number, string>();
  const pendingTexts = [request, response ?? '', error ?? ''];
  for (let typeText = pendingTexts.pop(); typeText !== undefined; typeText = pendingTexts.pop()) {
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

/** Writes a layout with only the shapes that it uses. */
export function writeLayout(layout: MethodLayout, writer: ByteWriter): void {
  const shapes = reachableShapes(layout);
  writer.writeString(layout.request);
  writer.writeString(layout.response ?? '');
  writer.writeString(layout.error ?? '');
  writer.writeVarint(shapes.size);
  for (const [index, shape] of shapes) {
    writer.writeVarint(index);
    writer.writeString(shape);
  }
}

/**
 * Reads a layout. Only the shapes that the method uses were sent, each with its original index, so
 * the `shapes` array may have holes.
 */
export function readLayout(reader: ByteReader): MethodLayout {
  const request = reader.readString(MAX_LAYOUT_BYTES);
  const response = reader.readString(MAX_LAYOUT_BYTES);
  const error = reader.readString(MAX_LAYOUT_BYTES);
  const shapeCount = reader.readCount(2);
  const shapes: string[] = [];
  for (let i = 0; i < shapeCount; i++) {
    const index = reader.readVarint();
    if (index >= MAX_LAYOUT_BYTES) throw new MalformedBytesError(`a layout has no shape ${index}`);
    shapes[index] = reader.readString(MAX_LAYOUT_BYTES);
  }
  return { request, ...(response === '' ? {} : { response }), ...(error === '' ? {} : { error }), shapes };
}

/**
 * Matches a reference to a shape, such as `#3`. It may also match inside a quoted name, which is
 * harmless: an unneeded shape is sent.
 */
const REFERENCE_PATTERN = /#(\d+)/gu;
