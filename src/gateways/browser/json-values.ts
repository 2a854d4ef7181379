// Converts the values that JSON lacks, in the same way as the gateway.

/**
 * Encodes a request. `JSON.stringify` alone would silently turn a map or a set into `{}`, and `NaN`
 * or an invalid date into `null`.
 */
export function toJsonText(request: unknown): string | undefined {
  return JSON.stringify(request, function (this: Record<string, unknown>, key, converted: unknown) {
    // `converted` has already been through `toJSON`, which a `Buffer` and a `Date` have.
    const value = this[key];
    if (typeof value === 'bigint' || (typeof value === 'number' && !Number.isFinite(value))) return String(value);
    if (value instanceof Date) return converted ?? String(value);
    if (value instanceof Uint8Array) return toBase64(value);
    if (value instanceof Blob || value instanceof ArrayBuffer)
      throw new TypeError(`"${key}" is a Blob or an ArrayBuffer: pass a Uint8Array, or upload it in the option file`);
    const isList = value instanceof Set || value instanceof Map || ArrayBuffer.isView(value);
    return isList ? [...(value as Iterable<unknown>)] : converted;
  });
}

/** Decodes base64. */
export function parseBytes(text: string): Uint8Array {
  const binary = atob(text);
  return new Uint8Array(binary.length).map((_, index) => binary.charCodeAt(index));
}

function toBase64(bytes: Uint8Array): string {
  let binary = '';
  for (const byte of bytes) binary += String.fromCharCode(byte);
  return btoa(binary);
}
