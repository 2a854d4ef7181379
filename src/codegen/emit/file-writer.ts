import type { Declaration } from '../definition-files.ts';
import type { Field, LiteralValue, Scalar, Shape, TypeModel, WrittenType } from '../model.ts';
import {
  claimName,
  fieldText,
  literalText,
  quote,
  SCALAR_TEXTS,
  structText,
  type TypeNames,
  typeText,
} from '../type-text.ts';
import { DESCRIBED_TYPES, type ServiceNames } from './names.ts';

/** How generated files end their relative imports. */
export type ImportExtension = 'ts' | 'js' | 'none';

/** How generated files import. */
export interface ImportOptions {
  /** The module of the library that they import from, usually `rpcnet/generated`. */
  readonly runtimeModule: string;
  readonly importExtension: ImportExtension;
  /**
   * Writes the code of 0.3.0, which `--check` accepts too. Its options refuse `undefined`, and its
   * clients do not check their channel.
   */
  readonly isLegacy?: boolean;
}

/**
 * Writes one generated file. Emitters ask for a name of another module where they use it; the
 * writer then writes each import once, sorted, and type-only where nothing is used as a value.
 */
export class FileWriter implements TypeNames {
  readonly names: ServiceNames;
  /** Written at the end of the file. */
  readonly constants: Constants;
  readonly #options: ImportOptions;
  readonly #lines: string[] = [];
  readonly #imports = new Map<string, Map<string, Import>>();
  #indent = 0;

  constructor(names: ServiceNames, options: ImportOptions) {
    this.names = names;
    this.#options = options;
    this.constants = new Constants([...names.declared, 'MORE', DESCRIBED_TYPES]);
  }

  /** See {@link ImportOptions.isLegacy}. */
  get isLegacy(): boolean {
    return this.#options.isLegacy === true;
  }

  /** Names a function or constant of the library. */
  runtime(name: string): string {
    return this.#import(name, this.#options.runtimeModule, 'value');
  }

  /** Names a type of the library. */
  runtimeType(name: string): string {
    return this.#import(name, this.#options.runtimeModule, 'type');
  }

  /** Names options of the library, as the type of a parameter. */
  optionsType(name: string, typeArguments = ''): string {
    const type = `${this.runtimeType(name)}${typeArguments}`;
    return this.isLegacy ? type : `${this.runtimeType('AllowUndefined')}<${type}>`;
  }

  /** A call of a function of the library. */
  call(name: string, ...args: readonly (string | number)[]): string {
    return `${this.runtime(name)}(${args.join(', ')})`;
  }

  /** Names a value of another file of this service. */
  sibling(name: string, file: string): string {
    return this.#import(name, this.siblingPath(file), 'value');
  }

  /** Names a type of another file of this service. */
  siblingType(name: string, file: string): string {
    return this.#import(name, this.siblingPath(file), 'type');
  }

  siblingPath(file: string): string {
    return withExtension(`./${file}.ts`, this.#options.importExtension);
  }

  declared(declaration: Declaration): void {
    this.siblingType(declaration.name, 'types');
  }

  scalar({ scalar, isUnknown }: { readonly scalar: Scalar; readonly isUnknown?: boolean }): string {
    if (scalar === 'json') return isUnknown === true ? 'unknown' : this.runtimeType('Json');
    return SCALAR_TEXTS[scalar];
  }

  /** A type as TypeScript. */
  typeText(type: TypeModel): string {
    return typeText(type, this);
  }

  written({ text, names }: WrittenType): string {
    for (const { name } of names) this.siblingType(name, 'types');
    return text;
  }

  /**
   * The type of a value inside a codec. In an untyped codec that is `Untyped`; `text` returns it
   * for the others.
   */
  codecText(text: () => string): string {
    return this.names.service.isUntyped === true ? this.runtimeType('Untyped') : text();
  }

  valueText(type: TypeModel): string {
    return this.codecText(() => typeText(type, this));
  }

  shapeText(shape: Shape): string {
    return this.valueText({ kind: 'shape', shape });
  }

  /** An inline object type; `first` comes before the fields. */
  structText(fields: readonly Field[], first?: string): string {
    return structText(fields, this, first);
  }

  fieldText(field: Field): string {
    return fieldText(field, this);
  }

  /** Adds a line at the current indentation; without text an empty one, never two in a row. */
  line(text = ''): void {
    if (text === '' && this.#lines.at(-1) === '') return;
    this.#lines.push(text === '' ? '' : '  '.repeat(this.#indent) + text);
  }

  /** Adds `open`, the lines of `body` one level deeper, and `close`. */
  block(open: string, body: () => void, close = '}'): void {
    this.branches([[open, body]], close);
  }

  /**
   * Adds blocks that belong together, such as `try {` and `catch {`: each closes on the line that
   * opens the next.
   */
  branches(parts: readonly (readonly [open: string, body: () => void])[], close = '}'): void {
    parts.forEach(([open, body], index) => {
      this.line(index === 0 ? open : `} ${open}`);
      this.#indent++;
      body();
      this.#indent--;
    });
    this.line(close);
  }

  /** Adds a doc comment; nothing for no lines. */
  doc(lines: readonly string[]): void {
    // Whatever the text is, it must not end the comment.
    const safe = lines.map((line) => line.replaceAll('*/', '*\\/'));
    if (safe.length <= 1) {
      for (const line of safe) this.line(`/** ${line} */`);
      return;
    }
    this.line('/**');
    for (const line of safe) this.line(line === '' ? ' *' : ` * ${line}`);
    this.line(' */');
  }

  /** The text of the file. */
  print(header: string): string {
    const imports = [...this.#imports]
      .sort(([a], [b]) => (a < b ? -1 : 1))
      .flatMap(([module, names]) => importLines(module, names));
    const parts = [`// ${header}`, imports.join('\n'), this.#lines.join('\n').trim(), this.constants.lines.join('\n')];
    return `${parts.filter((part) => part !== '').join('\n\n')}\n`;
  }

  #import(name: string, module: string, kind: Import['kind']): string {
    const names = this.#imports.get(module) ?? new Map<string, Import>();
    this.#imports.set(module, names);
    // A definition may have a type of its own with the name of one of the library: then that of the
    // library gets another.
    const local = module === this.#options.runtimeModule && this.names.declared.has(name) ? `Rpcnet${name}` : name;
    if (kind === 'value' || !names.has(name)) names.set(name, { kind, local });
    return local;
  }
}

/**
 * A path in a line comment: a line break in the name of a file or folder must not end the comment.
 */
export function toCommentText(path: string): string {
  return path.replace(/[%\p{Cc}\u2028\u2029]/gu, encodeURIComponent);
}

/** The path that {@link toCommentText} wrote. */
export function fromCommentText(text: string): string {
  return text.replace(/(?:%[\dA-F]{2})+/gu, (encoded) => {
    try {
      return decodeURIComponent(encoded);
    } catch {
      return encoded;
    }
  });
}

/** How a name of another module is used. */
interface Import {
  readonly kind: 'type' | 'value';
  readonly local: string;
}

function importLines(module: string, names: ReadonlyMap<string, Import>): readonly string[] {
  const sortKey = (name: string): string => `${name.toLowerCase()} ${name}`;
  const sorted = [...names].sort(([a], [b]) => (sortKey(a) < sortKey(b) ? -1 : 1));
  const isTypeOnly = sorted.every(([, { kind }]) => kind === 'type');
  const items = sorted.map(([name, { kind, local }]) => {
    const renamed = local === name ? name : `${name} as ${local}`;
    return kind === 'type' && !isTypeOnly ? `type ${renamed}` : renamed;
  });
  return wrapItems(isTypeOnly ? 'import type { ' : 'import { ', items, ` } from ${quote(module)};`);
}

/** The path of a TypeScript file as an import names it. */
export function withExtension(path: string, extension: ImportExtension): string {
  return path.replace(/(\.d)?\.([cm]?)ts(x?)$/u, (whole, declaration: string | undefined, module: string) => {
    if (extension === 'ts' && declaration === undefined) return whole;
    return extension === 'none' && module === '' ? '' : `.${module}js`;
  });
}

/** An opening, items and a closing on one line, or one item a line where that is too long. */
export function wrapItems(open: string, items: readonly string[], close: string): string[] {
  const flat = `${open}${items.join(', ')}${close}`;
  if (flat.length <= MAX_LINE) return [flat];
  return [open.trimEnd(), ...items.map((item) => `  ${item},`), close.trimStart()];
}

/** Leaves room for the indentation of a class member. */
const MAX_LINE = 130;

/**
 * The constants of a file: the values of literal unions, and the patterns that text must match.
 * Equal ones share a name.
 */
class Constants {
  /** The declarations of all constants. */
  readonly lines: string[] = [];
  readonly #names = new Map<string, string>();
  readonly #taken: Set<string>;

  /** @param taken names of types in the same file */
  constructor(taken: Iterable<string>) {
    this.#taken = new Set(taken);
  }

  /** The constant for a list of literals. */
  literals(values: readonly LiteralValue[], hint: string): string {
    const items = values.map(literalText);
    return this.#constant(items.join(), hint, (name) => wrapItems(`const ${name} = [`, items, '] as const;'));
  }

  /** The constant for a regular expression. */
  pattern(pattern: string, hint: string): string {
    // The source of an expression has its slashes and line breaks escaped, so it can stand between
    // slashes.
    const code = `/${new RegExp(pattern, 'u').source}/u`;
    return this.#constant(code, `${hint}Pattern`, (name) => [`const ${name} = ${code};`]);
  }

  #constant(key: string, hint: string, declare: (name: string) => readonly string[]): string {
    const known = this.#names.get(key);
    if (known !== undefined) return known;
    const name = claimName(this.#taken, toConstantCase(hint));
    this.#names.set(key, name);
    this.lines.push(...declare(name));
    return name;
  }
}

function toConstantCase(hint: string): string {
  const words = hint
    .replace(/([a-z\d])([A-Z])/gu, '$1_$2')
    .replace(/\W+/gu, '_')
    .toUpperCase();
  // No local variable begins with a capital letter.
  return /^[A-Z]/u.test(words) ? words : `FIELD_${words.replace(/^_+/u, '')}`;
}
