import { TYPED_ARRAY_NAMES } from '../../rpc/wire/type-layout/typed-array-names.ts';
import {
  type AliasModel,
  isDescribedBody,
  type MethodModel,
  reachableFrom,
  recursiveShapes,
  type ServiceModel,
  type Shape,
} from '../model.ts';
import { claimName } from '../type-text.ts';

/** The names and facts that all files of one service share. */
export class ServiceNames {
  readonly service: ServiceModel;
  /** `Compute`: the service's name without `Service`. */
  readonly stem: string;
  /** `compute`: the stem of values. */
  readonly prefix: string;
  /** `compute-things`: the folder. */
  readonly folder: string;
  readonly shapes: readonly Shape[];
  /** The shapes that have functions in the codec: not the parts of a self-describing value. */
  readonly codecShapes: readonly Shape[];
  /** The index of each self-describing type in the codec's table. Their parts follow them there. */
  readonly described: ReadonlyMap<Shape, number>;
  readonly recursive: ReadonlySet<Shape>;
  /** The names of the definition's types that the service uses. */
  readonly declared: ReadonlySet<string>;
  /** The named aliases among them. */
  readonly aliases: readonly AliasModel[];
  readonly #shapeNames = new Map<Shape, string>();
  readonly #parameterNames = new Map<MethodModel, string>();

  constructor(service: ServiceModel) {
    this.service = service;
    const stem = service.name.replace(/Service$/u, '') || service.name;
    this.stem = stem.slice(0, 1).toUpperCase() + stem.slice(1);
    this.prefix = toCamelCase(this.stem);
    this.folder = toKebabCase(this.stem);
    const { shapes, aliases } = reachableFrom(service);
    this.codecShapes = reachableFrom(service, 'compact').shapes;
    this.described = new Map(
      this.codecShapes.filter(({ body }) => isDescribedBody(body)).map((shape, index) => [shape, index]),
    );
    this.shapes = shapes;
    this.aliases = aliases;
    this.declared = new Set(service.exports?.map(({ name }) => name));
    this.recursive = recursiveShapes(this.codecShapes);
    this.#nameAll();
  }

  /** The second half of a shape's function names: `writeX`, `readX`. */
  shape(shape: Shape): string {
    return this.#shapeNames.get(shape) ?? shape.name;
  }

  /** Names that generated files export or rely on: a type of the definition cannot have them. */
  reserved(): ReadonlySet<string> {
    const { stem, prefix } = this;
    const own = [
      `${stem}Client`,
      `${stem}Handler`,
      `${stem}Server`,
      `${prefix}Methods`,
      `${prefix}Service`,
      `${prefix}Error`,
      `is${stem}Error`,
    ];
    return new Set([...own, `${prefix}ErrorCodec`, this.typeTexts, this.shapeLayouts, DESCRIBED_TYPES, ...GLOBALS]);
  }

  /** The constant that says what the definition's types stand for. */
  get typeTexts(): string {
    return `${this.prefix}Types`;
  }

  /** The constant with the layouts of the service's objects. */
  get shapeLayouts(): string {
    return `${this.prefix}Shapes`;
  }

  /** The interface of a method's parameters. */
  parameters(method: MethodModel): string {
    return this.#parameterNames.get(method) ?? method.name;
  }

  /** Declared names come first and stay as they are; others get a number where they clash. */
  #nameAll(): void {
    const taken = new Set<string>([...this.declared, ...HELPER_SUFFIXES]);
    const used = new Set(HELPER_SUFFIXES);
    for (const shape of this.shapes) {
      const name = shape.declaration?.name;
      if (name === undefined) continue;
      const free = used.has(name) ? claimName(taken, `${name}Shape`) : name;
      this.#shapeNames.set(shape, free);
      used.add(free);
      taken.add(free);
    }
    for (const method of this.service.methods) {
      const pascal = method.name.slice(0, 1).toUpperCase() + method.name.slice(1);
      this.#parameterNames.set(method, claimName(taken, `${pascal}Parameters`));
    }
    for (const shape of this.shapes) {
      if (shape.declaration === undefined) this.#shapeNames.set(shape, claimName(taken, shape.name));
    }
  }
}

/** The constant of a codec with its self-describing types. */
export const DESCRIBED_TYPES = 'DESCRIBED_TYPES';

/** Types of the language that generated files name. */
const GLOBALS: readonly string[] = (
  'Array AsyncIterable AsyncIterableIterator Date Extract Iterable Map NonNullable Object Omit Partial Pick Promise ReadonlyMap ReadonlySet ' +
  `Readonly Record Required Set Symbol Uint8Array ${TYPED_ARRAY_NAMES.join(' ')}`
).split(' ');

/** `writeText` and the like are the library's: a type named `Text` gets `writeTextShape`. */
const HELPER_SUFFIXES: ReadonlySet<string> = new Set(
  'Bigint Boolean Bytes Date Float32 Int64 Json Literal NextPresence Null Number Numbers Presence Signed Text TypedArray Uint64 Unsigned'.split(
    ' ',
  ),
);

/** `ImageResizer` as `imageResizer`, `HTTPProxy` as `httpProxy`. */
function toCamelCase(pascal: string): string {
  return pascal.replace(/^[A-Z]+(?=[A-Z][a-z]|\d|$)|^[A-Z]/u, (head) => head.toLowerCase());
}

/** `ImageResizer` as `image-resizer`. */
function toKebabCase(pascal: string): string {
  return pascal
    .replace(/([a-z\d])([A-Z])/gu, '$1-$2')
    .replace(/([A-Z]+)([A-Z][a-z])/gu, '$1-$2')
    .replace(/_/gu, '-')
    .toLowerCase();
}

/**
 * Gives each field or parameter a local variable whose name clashes with nothing in its function.
 */
export class LocalNames {
  readonly #taken: Set<string>;
  readonly #reserved: ReadonlySet<string>;

  /**
   * @param use where the names stand: in functions that write and read, or in the signatures of
   * clients and handlers, which call little
   */
  constructor(taken: Iterable<string> = [], use: 'codec' | 'signature' = 'codec') {
    this.#taken = new Set(taken);
    this.#reserved = use === 'codec' ? CODEC_WORDS : WORDS;
  }

  /** A free identifier close to `name`. */
  claim(name: string): string {
    const base = toIdentifier(name);
    return claimName(this.#taken, this.#isReserved(base) ? `${base}_` : base);
  }

  /**
   * Reserved words, names of the library, and the patterns of names that generated files use
   * themselves: `writeX`, `readX`, `computeMethods`, CONSTANTS.
   */
  #isReserved(name: string): boolean {
    return (
      this.#reserved.has(name) ||
      /^(?:write|read)[A-Z]/u.test(name) ||
      /(?:Methods|Codec|Service)$/u.test(name) ||
      /^[A-Z]/u.test(name)
    );
  }
}

function toIdentifier(name: string): string {
  const joined = name.replace(/[^\w$]+(.)?/gu, (_, next: string | undefined) => next?.toUpperCase() ?? '');
  return /^[A-Za-z_$]/u.test(joined) ? joined : `_${joined}`;
}

const WORDS: ReadonlySet<string> = new Set(
  (
    'arguments await break case catch class const continue debugger default delete do else enum eval export extends false finally for function ' +
    'if implements import in instanceof interface let new null package private protected public return static super switch this throw true try ' +
    'typeof undefined var void while with yield NaN Infinity error context handler options withParameters resumingUpload'
  ).split(' '),
);

const CODEC_WORDS: ReadonlySet<string> = new Set([
  ...WORDS,
  ...(
    'value writer reader depth mismatch within toEncodeError toDecodeError checkReadDepth checkWriteDepth openStruct closeStruct enterStruct ' +
    'leaveStruct isObject isList skipPresence createTypedError hasDetails unknownVariant isLiteral isSet isMap isRecord isTuple tupleLength ' +
    'checkTupleCount checkDistinct areDistinctFloats setEntry outOfLimits receivedOutOfLimits emptyCodec ' +
    'watchCollisions emptyStruct isBytes isDate isTypedArray isLongerThan isShorterThan'
  ).split(' '),
]);
