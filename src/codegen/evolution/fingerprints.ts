import {
  type LayoutType,
  type LayoutTypes,
  layoutText,
  type MethodSchema,
  renameReferences,
} from '../../codecs/layout/layout.ts';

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
  readonly #namedTypes = new Map<string, NamedType>();

  constructor(types: LayoutTypes) {
    this.#types = types;
  }

  of(method: MethodSchema): string {
    const hash = new Fnv1a().add(Buffer.from(`${ENCODING_VERSION}\n${method.kind}`));
    const reachedTypes: NamedType[] = [];
    const addLine = ({ pieces, references }: LayoutLine): void => {
      for (let i = 0; i < references.length; i++) {
        const type = references[i] as NamedType;
        if (reachedTypes[type.number] !== type) type.number = reachedTypes.push(type) - 1;
        hash.add(pieces[i] as Uint8Array).addDecimal(type.number);
      }
      hash.add(pieces[references.length] as Uint8Array);
    };
    addLine(this.#layoutLineOf(method.request, 'void'));
    addLine(this.#layoutLineOf(method.response, 'void'));
    addLine(this.#layoutLineOf(method.error, 'never'));
    // Hashing a line may append more types to `reachedTypes`, and this loop visits those too.
    for (const type of reachedTypes) {
      type.line ??= this.#layoutLineOf(this.#types.get(type.name), '{}');
      addLine(type.line);
    }
    return hash.toHex();
  }

  #layoutLineOf(type: LayoutType | undefined, none: string): LayoutLine {
    if (type === undefined) return { pieces: [Buffer.from(`\n${none}`)], references: [] };
    const references: NamedType[] = [];
    const zeroedLayout = renameReferences(type, (name) => {
      references.push(this.#namedTypeOf(name));
      return '0';
    });
    // To find where the text refers to other types, print it twice: with each reference as `0`, and
    // with each as `1`. The two texts differ exactly at the references, whatever characters the
    // names and literals contain.
    const textWithZeros = Buffer.from(`\n${layoutText(zeroedLayout)}`);
    const textWithOnes = Buffer.from(`\n${layoutText(renameReferences(type, () => '1'))}`);
    const pieces: Uint8Array[] = [];
    let pieceStart = 0;
    for (let byteIndex = 0; byteIndex < textWithZeros.length; byteIndex++) {
      if (textWithZeros[byteIndex] === textWithOnes[byteIndex]) continue;
      pieces.push(textWithZeros.subarray(pieceStart, byteIndex));
      pieceStart = byteIndex + 1;
    }
    return { pieces: [...pieces, textWithZeros.subarray(pieceStart)], references };
  }

  #namedTypeOf(name: string): NamedType {
    const namedType = this.#namedTypes.get(name) ?? { name, number: 0, line: undefined };
    this.#namedTypes.set(name, namedType);
    return namedType;
  }
}

interface NamedType {
  readonly name: string;
  /** The type's number in the last method that used it. */
  number: number;
  line: LayoutLine | undefined;
}

/**
 * One line of the hashed text, which begins with a newline. It is split at the references to other
 * types, so `pieces` has one more entry than `references`.
 */
interface LayoutLine {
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
  #hashHighWord = 0xcbf2_9ce4 | 0;
  #hashLowWord = 0x8422_2325 | 0;

  add(bytes: Uint8Array): this {
    for (let i = 0; i < bytes.length; i++) this.#addByte(bytes[i] as number);
    return this;
  }

  addDecimal(value: number): void {
    if (value >= 10) this.addDecimal(Math.floor(value / 10));
    this.#addByte(0x30 + (value % 10));
  }

  toHex(): string {
    return [this.#hashHighWord, this.#hashLowWord].map((word) => (word >>> 0).toString(16).padStart(8, '0')).join('');
  }

  #addByte(byte: number): void {
    const lowWord = this.#hashLowWord ^ byte;
    const carry = ((lowWord >>> 16) * 0x1b3 + (((lowWord & 0xffff) * 0x1b3) >>> 16)) >>> 16;
    this.#hashHighWord = (Math.imul(this.#hashHighWord, 0x1b3) + carry + (lowWord << 8)) | 0;
    this.#hashLowWord = Math.imul(lowWord, 0x1b3);
  }
}
