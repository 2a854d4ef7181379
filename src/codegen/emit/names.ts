import { TYPED_ARRAY_NAMES } from '../../codecs/layout/typed-array-names.ts';
import { claimName } from '../model/identifiers.ts';
import { type AliasModel, isDescribedBody, type MethodModel, type ServiceModel, type Shape } from '../model/model.ts';
import { reachableFrom, recursiveShapes } from '../model/reachable-shapes.ts';

/** The identifiers and lists of types that all generated files of one service share. */
export class ServiceNames {
  readonly service: ServiceModel;
  /**
   * The service's name without `Service`, such as `Compute`. The names of classes and types begin
   * with it.
   */
  readonly stem: string;
  /**
   * The stem in camel case, such as `compute`. The names of functions and constants begin with it.
   */
  readonly prefix: string;
  /** The name of the service's output folder: the stem in kebab case, such as `compute-things`. */
  readonly folder: string;
  readonly shapes: readonly Shape[];
  /**
   * The object types and unions that get their own write and read functions in the codec. A type
   * that occurs only inside self-describing types gets none.
   */
  readonly codecShapes: readonly Shape[];
  /**
   * The index of each self-describing type in the codec's table of such types. The types nested
   * inside them are not in this map, and come later in that table.
   */
  readonly described: ReadonlyMap<Shape, number>;
  readonly recursive: ReadonlySet<Shape>;
  /** The names of the user's types that the service's `types.ts` exports. */
  readonly declared: ReadonlySet<string>;
  /** The named type aliases that the service uses. */
  readonly aliases: readonly AliasModel[];
  readonly #shapeNames = new Map<Shape, string>();
  readonly #parameterNames = new Map<MethodModel, string>();

  constructor(service: ServiceModel) {
    this.service = service;
    const nameStem = service.name.replace(/Service$/u, '') || service.name;
    this.stem = nameStem.slice(0, 1).toUpperCase() + nameStem.slice(1);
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
    this.#assignAllNames();
  }

  /** Returns the `X` in the names of a shape's functions, `writeX` and `readX`. */
  shape(shape: Shape): string {
    return this.#shapeNames.get(shape) ?? shape.name;
  }

  /** Returns the names that generated files export or rely on, which a user's type cannot have. */
  reserved(): ReadonlySet<string> {
    const { stem, prefix } = this;
    const generatedNames = [
      `${stem}Client`,
      `${stem}Handler`,
      `${stem}Server`,
      `${prefix}Methods`,
      `${prefix}Service`,
      `${prefix}Error`,
      `is${stem}Error`,
    ];
    return new Set([
      ...generatedNames,
      `${prefix}ErrorCodec`,
      this.typeTexts,
      this.shapeLayouts,
      DESCRIBED_TYPES,
      ...GLOBAL_NAMES,
    ]);
  }

  /** The name of the generated constant that has the service's types as text, for reflection. */
  get typeTexts(): string {
    return `${this.prefix}Types`;
  }

  /** The name of the generated constant that has the layouts of the service's objects. */
  get shapeLayouts(): string {
    return `${this.prefix}Shapes`;
  }

  /** Returns the name of the generated interface for a method's parameters. */
  parameters(method: MethodModel): string {
    return this.#parameterNames.get(method) ?? method.name;
  }

  /**
   * Assigns unique names to shapes and parameter interfaces. Declared types choose first, so that
   * they keep their names where possible. Other names get a number if they clash.
   */
  #assignAllNames(): void {
    const takenNames = new Set<string>([...this.declared, ...HELPER_SUFFIXES]);
    const usedNames = new Set(HELPER_SUFFIXES);
    for (const shape of this.shapes) {
      const name = shape.declaration?.name;
      if (name === undefined) continue;
      const uniqueName = usedNames.has(name) ? claimName(takenNames, `${name}Shape`) : name;
      this.#shapeNames.set(shape, uniqueName);
      usedNames.add(uniqueName);
      takenNames.add(uniqueName);
    }
    for (const method of this.service.methods) {
      const pascalCaseName = method.name.slice(0, 1).toUpperCase() + method.name.slice(1);
      this.#parameterNames.set(method, claimName(takenNames, `${pascalCaseName}Parameters`));
    }
    for (const shape of this.shapes) {
      if (shape.declaration === undefined) this.#shapeNames.set(shape, claimName(takenNames, shape.name));
    }
  }
}

/** The name of the generated constant that handles a codec's self-describing types. */
export const DESCRIBED_TYPES = 'DESCRIBED_TYPES';

/** The built-in types that generated files refer to, which a user's type must not shadow. */
const GLOBAL_NAMES: readonly string[] = (
  'Array AsyncIterable AsyncIterableIterator Date Extract Iterable Map NonNullable Object Omit Partial Pick Promise ReadonlyMap ReadonlySet ' +
  `Readonly Record Required Set Symbol Uint8Array ${TYPED_ARRAY_NAMES.join(' ')}`
).split(' ');

/**
 * The runtime library has functions such as `writeText`. To avoid a clash, a user's type with one
 * of these names gets a suffix: `Text` is written by `writeTextShape`.
 */
const HELPER_SUFFIXES: ReadonlySet<string> = new Set(
  'Bigint Boolean Bytes Date Float32 Float32List Int64 Json Literal NextPresence Null Number Numbers Presence Signed Text TypedArray Uint64 Unsigned'.split(
    ' ',
  ),
);

/** Converts `ImageResizer` to `imageResizer`, and `HTTPProxy` to `httpProxy`. */
function toCamelCase(pascal: string): string {
  return pascal.replace(/^[A-Z]+(?=[A-Z][a-z]|\d|$)|^[A-Z]/u, (head) => head.toLowerCase());
}

/** Converts `ImageResizer` to `image-resizer`. */
function toKebabCase(pascal: string): string {
  return pascal
    .replace(/([a-z\d])([A-Z])/gu, '$1-$2')
    .replace(/([A-Z]+)([A-Z][a-z])/gu, '$1-$2')
    .replace(/_/gu, '-')
    .toLowerCase();
}

/**
 * Allocates the names of local variables in one generated function, so that they clash with nothing
 * else.
 */
export class LocalNames {
  readonly #takenNames: Set<string>;
  readonly #reservedNames: ReadonlySet<string>;

  /**
   * Creates an allocator for one function.
   *
   * @param use where the names appear. Codec functions call many library functions, so more names
   * are reserved there than in the signatures of clients and handlers.
   */
  constructor(taken: Iterable<string> = [], use: 'codec' | 'signature' = 'codec') {
    this.#takenNames = new Set(taken);
    this.#reservedNames = use === 'codec' ? CODEC_RESERVED_WORDS : RESERVED_WORDS;
  }

  /** Returns an unused identifier that is as close to `name` as possible, and marks it as used. */
  claim(name: string): string {
    const baseIdentifier = toIdentifier(name);
    return claimName(this.#takenNames, this.#isReserved(baseIdentifier) ? `${baseIdentifier}_` : baseIdentifier);
  }

  /**
   * Whether a name is a JavaScript keyword or a library name, or looks like a name that generated
   * files declare: `writeX`, `readX`, `computeMethods`, or anything that begins with a capital
   * letter.
   */
  #isReserved(name: string): boolean {
    return (
      this.#reservedNames.has(name) ||
      /^(?:write|read)[A-Z]/u.test(name) ||
      /(?:Methods|Codec|Service)$/u.test(name) ||
      /^[A-Z]/u.test(name)
    );
  }
}

function toIdentifier(name: string): string {
  const camelCaseName = name.replace(/[^\w$]+(.)?/gu, (_, next: string | undefined) => next?.toUpperCase() ?? '');
  return /^[A-Za-z_$]/u.test(camelCaseName) ? camelCaseName : `_${camelCaseName}`;
}

const RESERVED_WORDS: ReadonlySet<string> = new Set(
  (
    'arguments await break case catch class const continue debugger default delete do else enum eval export extends false finally for function ' +
    'if implements import in instanceof interface let new null package private protected public return static super switch this throw true try ' +
    'typeof undefined var void while with yield NaN Infinity error context handler options withParameters resumingUpload'
  ).split(' '),
);

const CODEC_RESERVED_WORDS: ReadonlySet<string> = new Set([
  ...RESERVED_WORDS,
  ...(
    'value writer reader depth mismatch within toEncodeError toDecodeError checkReadDepth checkWriteDepth openStruct closeStruct enterStruct ' +
    'leaveStruct isObject isList skipPresence createTypedError hasDetails unknownVariant isLiteral isSet isMap isRecord isTuple tupleLength ' +
    'checkTupleCount checkDistinct areDistinctFloats setEntry outOfLimits receivedOutOfLimits emptyCodec ' +
    'watchCollisions emptyStruct isBytes isDate isTypedArray isLongerThan isShorterThan'
  ).split(' '),
]);
