/** The types of a method as text. The messages refer to `shapes` by index. */
interface LayoutTexts {
  readonly request: string;
  readonly response?: string | undefined;
  readonly error?: string | undefined;
  readonly shapes: readonly string[];
}

/**
 * The size limit for the layout (wire schema) of a method that a server sends. 1 MiB is enough for
 * 50,000 fields.
 */
export const MAX_LAYOUT_BYTES = 1_048_576;

/** Returns the size of a layout on the wire. */
export function layoutBytes(layout: LayoutTexts): number {
  const varintBytes = (value: number): number => Math.ceil(value.toString(2).length / 7);
  const stringBytes = (text = ''): number => varintBytes(Buffer.byteLength(text)) + Buffer.byteLength(text);
  const shapes = reachableShapes(layout);
  let bytes = stringBytes(layout.request) + stringBytes(layout.response) + stringBytes(layout.error);
  for (const [index, shape] of shapes) bytes += varintBytes(index) + stringBytes(shape);
  return bytes + varintBytes(shapes.size);
}

/** Returns the shared types (`shapes`) that a method's messages refer to, directly or not. */
export function reachableShapes({ request, response, error, shapes }: LayoutTexts): ReadonlyMap<number, string> {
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

/**
 * Matches a reference to a shape, such as `#3`. It may also match inside a quoted name, which is
 * harmless: an unneeded shape is sent.
 */
const REFERENCE_PATTERN = /#(\d+)/gu;
