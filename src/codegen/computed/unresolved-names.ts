import type { TypeRefusal } from '../lower/refusals.ts';
import { type Compiler, type CompilerError, type Compilers, findNode } from '../sources/compiler.ts';
import { type DefinitionFile, rangeOf } from '../sources/definition-files.ts';
import type { SourceRange } from '../sources/diagnostic.ts';
import type { NameOccurrence, SourceSummary } from './source-summary.ts';

/** A refusal together with the source range at which to report it. */
export interface LocatedRefusal extends TypeRefusal {
  readonly at: SourceRange;
}

/**
 * Finds names that the compiler cannot resolve in the sources of a computed type. Such a name
 * silently becomes `any` or drops properties, so the problem is not visible in the evaluated type.
 */
export class UnresolvedNames {
  readonly #compiler: Compiler;
  readonly #compilers: Compilers;
  readonly #errorsByFile = new Map<DefinitionFile, readonly CompilerError[]>();
  readonly #isResolvedByImport = new Map<string, boolean>();
  readonly #checkedSummaries = new Set<SourceSummary>();

  constructor(compiler: Compiler, compilers: Compilers) {
    this.#compiler = compiler;
    this.#compilers = compilers;
  }

  /**
   * Returns an error for the first unresolved name or circular type in these sources, or for a
   * missing module in their files.
   */
  findIn(summaries: Iterable<SourceSummary>): LocatedRefusal | undefined {
    for (const summary of summaries) {
      if (this.#checkedSummaries.has(summary)) continue;
      const { file } = summary.scope;
      const failure =
        this.#findMissingModule(file) ??
        this.#findCircularType(summary) ??
        summary.uses.flatMap((use) => this.#checkName(file, use) ?? [])[0];
      if (failure !== undefined) return failure;
      this.#checkedSummaries.add(summary);
    }
    return undefined;
  }

  #findMissingModule(file: DefinitionFile): LocatedRefusal | undefined {
    const error = this.#errorsOf(file).find(({ code }) => MISSING_MODULE_CODES.has(code));
    return error && toRefusal(file, error);
  }

  #findCircularType({ scope: { file }, node }: SourceSummary): LocatedRefusal | undefined {
    const error = this.#errorsOf(file).find(
      ({ code, start }) => CIRCULAR_TYPE_CODES.has(code) && start >= node.start && start < node.end,
    );
    return error && { ...toRefusal(file, error), hint: 'annotate the type where the declaration refers to itself' };
  }

  #checkName(file: DefinitionFile, use: NameOccurrence): LocatedRefusal | undefined {
    const specifier = file.scope.imports.get(use.first)?.specifier;
    const error = this.#errorsOf(file).find(
      ({ code, start }) =>
        start >= use.start &&
        start < use.end &&
        (MISSING_NAME_CODES.has(code) || (!use.isInFunction && MISSING_MEMBER_CODES.has(code))),
    );
    if (error !== undefined) return toRefusal(file, error);
    if (specifier === undefined || this.#isResolved(file, use)) return undefined;
    const isGenerated = this.#compilers.isGenerated(file.source.path, specifier);
    // The import points to generated code, which may not exist yet. That is allowed if the name is
    // used inside a function, such as the callback that computes a database column's default.
    if (isGenerated && use.isInFunction) return undefined;
    const message = `TypeScript cannot resolve '${use.first}' from '${specifier}', which a computed type needs`;
    return { at: rangeOf(file, use), message, hint: isGenerated ? GENERATED_HINT : UNRESOLVED_HINT };
  }

  /**
   * Whether an imported name resolves. This checks the symbol instead of looking for an error,
   * because the compiler reports no errors in declaration files or in files with `@ts-nocheck`.
   */
  #isResolved({ source: { path } }: DefinitionFile, { first, start }: NameOccurrence): boolean {
    const { api, checker, fileOf } = this.#compiler;
    const key = `${first} ${path}`;
    if (!this.#isResolvedByImport.has(key)) {
      const node = findNode(fileOf(path), { start, end: start + first.length }, api.isIdentifier);
      const symbol = node && checker.getSymbolAtLocation(node);
      if (symbol === undefined || !(symbol.flags & api.SymbolFlags.Alias)) return true;
      this.#isResolvedByImport.set(key, !checker.isUnknownSymbol(checker.getAliasedSymbol(symbol)));
    }
    return this.#isResolvedByImport.get(key) === true;
  }

  /**
   * Returns the compiler's errors for a file, except those for imports of generated code that does
   * not exist yet.
   */
  #errorsOf(file: DefinitionFile): readonly CompilerError[] {
    const cachedErrors = this.#errorsByFile.get(file);
    if (cachedErrors !== undefined) return cachedErrors;
    const { path, text } = file.source;
    const node = file.isAmbient || file.isInstalled ? undefined : this.#compiler.fileOf(path);
    const errors = (node === undefined ? [] : this.#compiler.errorsOf(node)).filter(
      ({ code, start, end }) =>
        !MISSING_MODULE_CODES.has(code) || !this.#compilers.isGenerated(path, text.slice(start + 1, end - 1)),
    );
    this.#errorsByFile.set(file, errors);
    return errors;
  }
}

function toRefusal(file: DefinitionFile, error: CompilerError): LocatedRefusal {
  return {
    at: rangeOf(file, error),
    message: `a computed type needs this file, where TypeScript reports: ${error.text}`,
    hint: UNRESOLVED_HINT,
  };
}

const UNRESOLVED_HINT = 'check the name and the path, and install or build what is missing';
const GENERATED_HINT =
  'run the tool that writes that file first; if it is rpcnet-gen, import the name from where it is declared';

/** TypeScript's error codes for a module, a name or a member that it cannot find. */
const MISSING_MODULE_CODES: ReadonlySet<number> = new Set([2307, 2792, 2834, 2835]);
const MISSING_NAME_CODES: ReadonlySet<number> = new Set([2304, 2503, 2552, 2583, 2694, 2724, 18004]);
const MISSING_MEMBER_CODES: ReadonlySet<number> = new Set([2339, 2551]);

/** TypeScript's error codes for a value that is `any` because its type depends on itself. */
const CIRCULAR_TYPE_CODES: ReadonlySet<number> = new Set([7022, 7023]);
