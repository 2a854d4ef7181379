import {
  type LayoutType,
  type LayoutTypes,
  layoutText,
  type MethodSchema,
  renameReferences,
} from '../../rpc/wire/type-layout/layout.ts';

/**
 * Computes the fingerprints of a service's methods. A fingerprint is a hash, as 16 hex digits, of
 * everything that determines a method's bytes on the wire: the kind of call; the order, names,
 * types and optionality of fields, literals and variants; and the positions of removed fields. It
 * does not depend on the names of types and methods, on limits, or on which file a type is in.
 *
 * The hashed text has a line for each message and for each type that the method uses, with the
 * types numbered in the order in which they are found. The numbers differ between methods, so each
 * type is printed once with gaps for them, and only the hashing is repeated for each method.
 */
export class Fingerprints {
  readonly #types: LayoutTypes;
  readonly #named = new Map<string, NamedType>();

  constructor(types: LayoutTypes) {
    this.#types = types;
  }

  of(method: MethodSchema): string {
    const hash = new Fnv1a().add(Buffer.from(`${ENCODING_VERSION}\n${method.kind}`));
    const reached: NamedType[] = [];
    const addLine = ({ pieces, references }: Line): void => {
      for (let i = 0; i < references.length; i++) {
        const type = references[i] as NamedType;
        if (reached[type.number] !== type) type.number = reached.push(type) - 1;
        hash.add(pieces[i] as Uint8Array).addDecimal(type.number);
      }
      hash.add(pieces[references.length] as Uint8Array);
    };
    addLine(this.#line(method.request, 'void'));
    addLine(this.#line(method.response, 'void'));
    addLine(this.#line(method.error, 'never'));
    // Hashing a line may append more types to `reached`, and this loop visits those too.
    for (const type of reached) {
      type.line ??= this.#line(this.#types.get(type.name), '{}');
      addLine(type.line);
    }
    return hash.toHex();
  }

  #line(type: LayoutType | undefined, none: string): Line {
    if (type === undefined) return { pieces: [Buffer.from(`\n${none}`)], references: [] };
    const references: NamedType[] = [];
    const withZeros = renameReferences(type, (name) => {
      references.push(this.#type(name));
      return '0';
    });
    // Print the type twice, with every reference as `0` and as `1`. The texts differ exactly at the
    // references, whatever characters the names and literals contain.
    const text = Buffer.from(`\n${layoutText(withZeros)}`);
    const other = Buffer.from(`\n${layoutText(renameReferences(type, () => '1'))}`);
    const pieces: Uint8Array[] = [];
    let start = 0;
    for (let at = 0; at < text.length; at++) {
      if (text[at] === other[at]) continue;
      pieces.push(text.subarray(start, at));
      start = at + 1;
    }
    return { pieces: [...pieces, text.subarray(start)], references };
  }

  #type(name: string): NamedType {
    const type = this.#named.get(name) ?? { name, number: 0, line: undefined };
    this.#named.set(name, type);
    return type;
  }
}

interface NamedType {
  readonly name: string;
  /** The type's number in the last method that used it. */
  number: number;
  line: Line | undefined;
}

/**
 * One line of the hashed text, which begins with a newline. It is split at the references to other
 * types, so `pieces` has one more entry than `references`.
 */
interface Line {
  readonly pieces: readonly Uint8Array[];
  readonly references: readonly NamedType[];
}

/**
 * Increase this when the encoding of existing types changes. Doing so changes every fingerprint.
 */
const ENCODING_VERSION = 'rpcnet-values/1';

/**
 * Returns the 64-bit FNV-1a hash of the text's UTF-8 bytes, as 16 hex digits. The hash detects
 * changes, but it is not cryptographic and does not protect against forgery.
 */
export function hash64(text: string): string {
  return new Fnv1a().add(Buffer.from(text)).toHex();
}

/**
 * The 64-bit FNV-1a hash, computed in two 32-bit words because that is many times faster than a
 * bigint. The offset basis and the prime (2^40 + 0x1b3) are from RFC 9923, section 5.
 */
class Fnv1a {
  #high = 0xcbf2_9ce4 | 0;
  #low = 0x8422_2325 | 0;

  add(bytes: Uint8Array): this {
    for (let i = 0; i < bytes.length; i++) this.#addByte(bytes[i] as number);
    return this;
  }

  addDecimal(value: number): void {
    if (value >= 10) this.addDecimal(Math.floor(value / 10));
    this.#addByte(0x30 + (value % 10));
  }

  toHex(): string {
    return [this.#high, this.#low].map((word) => (word >>> 0).toString(16).padStart(8, '0')).join('');
  }

  #addByte(byte: number): void {
    const low = this.#low ^ byte;
    const carry = ((low >>> 16) * 0x1b3 + (((low & 0xffff) * 0x1b3) >>> 16)) >>> 16;
    this.#high = (Math.imul(this.#high, 0x1b3) + carry + (low << 8)) | 0;
    this.#low = Math.imul(low, 0x1b3);
  }
}
