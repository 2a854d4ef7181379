import { type DefinitionFile, rangeOf } from '../definition-files.ts';
import type { SourceRange } from '../diagnostic.ts';
import type { Refusal } from '../lower/refusals.ts';
import { type Compiler, type CompilerError, type Compilers, findNode } from './compiler.ts';
import type { NameUse, Outline } from './outlines.ts';

/** An error and its place. */
export interface Failure extends Refusal {
  readonly at: SourceRange;
}

/**
 * Finds the names that the compiler cannot resolve. Such a name becomes `any`, or drops properties,
 * without a trace in the type.
 */
export class UnresolvedNames {
  readonly #compiler: Compiler;
  readonly #compilers: Compilers;
  readonly #errors = new Map<DefinitionFile, readonly CompilerError[]>();
  /** Whether each import is resolved, by its file and local name. */
  readonly #imports = new Map<string, boolean>();
  readonly #sound = new Set<Outline>();

  constructor(compiler: Compiler, compilers: Compilers) {
    this.#compiler = compiler;
    this.#compilers = compilers;
  }

  /** Returns the first unresolved name in these sources, or missing module in their files. */
  findIn(outlines: Iterable<Outline>): Failure | undefined {
    for (const outline of outlines) {
      if (this.#sound.has(outline)) continue;
      const { file } = outline.scope;
      const failure =
        this.#missingModule(file) ??
        this.#circularType(outline) ??
        outline.uses.flatMap((use) => this.#check(file, use) ?? [])[0];
      if (failure !== undefined) return failure;
      this.#sound.add(outline);
    }
    return undefined;
  }

  #missingModule(file: DefinitionFile): Failure | undefined {
    const error = this.#errorsOf(file).find(({ code }) => MISSING_MODULE.has(code));
    return error && reported(file, error);
  }

  #circularType({ scope: { file }, node }: Outline): Failure | undefined {
    const error = this.#errorsOf(file).find(
      ({ code, start }) => CIRCULAR.has(code) && start >= node.start && start < node.end,
    );
    return error && { ...reported(file, error), hint: 'annotate the type where the declaration refers to itself' };
  }

  #check(file: DefinitionFile, use: NameUse): Failure | undefined {
    const specifier = file.scope.imports.get(use.first)?.specifier;
    const error = this.#errorsOf(file).find(
      ({ code, start }) =>
        start >= use.start &&
        start < use.end &&
        (MISSING_NAME.has(code) || (!use.isInFunction && MISSING_MEMBER.has(code))),
    );
    if (error !== undefined) return reported(file, error);
    if (specifier === undefined || this.#isResolved(file, use)) return undefined;
    const isGenerated = this.#compilers.isGenerated(file.source.path, specifier);
    // A callback, such as a column's default, may call generated code.
    if (isGenerated && use.isInFunction) return undefined;
    const message = `TypeScript cannot resolve '${use.first}' from '${specifier}', which a computed type needs`;
    return { at: rangeOf(file, use), message, hint: isGenerated ? GENERATED_HINT : HINT };
  }

  /**
   * Asks for the symbol, because the compiler reports no errors in declaration files, nor after
   * `@ts-nocheck`.
   */
  #isResolved({ source: { path } }: DefinitionFile, { first, start }: NameUse): boolean {
    const { api, checker, fileOf } = this.#compiler;
    const key = `${first} ${path}`;
    if (!this.#imports.has(key)) {
      const node = findNode(fileOf(path), { start, end: start + first.length }, api.isIdentifier);
      const symbol = node && checker.getSymbolAtLocation(node);
      if (symbol === undefined || !(symbol.flags & api.SymbolFlags.Alias)) return true;
      this.#imports.set(key, !checker.isUnknownSymbol(checker.getAliasedSymbol(symbol)));
    }
    return this.#imports.get(key) === true;
  }

  /** The errors of a file, without the imports of generated code that is not there yet. */
  #errorsOf(file: DefinitionFile): readonly CompilerError[] {
    const known = this.#errors.get(file);
    if (known !== undefined) return known;
    const { path, text } = file.source;
    const node = file.isAmbient || file.isInstalled ? undefined : this.#compiler.fileOf(path);
    const errors = (node === undefined ? [] : this.#compiler.errorsOf(node)).filter(
      ({ code, start, end }) =>
        !MISSING_MODULE.has(code) || !this.#compilers.isGenerated(path, text.slice(start + 1, end - 1)),
    );
    this.#errors.set(file, errors);
    return errors;
  }
}

function reported(file: DefinitionFile, error: CompilerError): Failure {
  return {
    at: rangeOf(file, error),
    message: `a computed type needs this file, where TypeScript reports: ${error.text}`,
    hint: HINT,
  };
}

const HINT = 'check the name and the path, and install or build what is missing';
const GENERATED_HINT =
  'run the tool that writes that file first; if it is rpcnet-gen, import the name from where it is declared';

/** The compiler's codes for what it cannot find. */
const MISSING_MODULE: ReadonlySet<number> = new Set([2307, 2792, 2834, 2835]);
const MISSING_NAME: ReadonlySet<number> = new Set([2304, 2503, 2552, 2583, 2694, 2724, 18004]);
const MISSING_MEMBER: ReadonlySet<number> = new Set([2339, 2551]);

/** The codes for a value that is `any` because its type depends on itself. */
const CIRCULAR: ReadonlySet<number> = new Set([7022, 7023]);
