import { createRequire } from 'node:module';
import { join } from 'node:path';
import type TS from 'typescript-6';
import { compile, compiledProject, ENTRIES, libraryDeclarations } from './compiled-project.ts';

// Under tsx, an import would take longer to transform the compiler than the compiler takes for its work.
const ts: typeof TS = createRequire(import.meta.url)('typescript-6');

export interface PublishedTypes {
  /** What the compiler says about the declarations. */
  readonly errors: readonly string[];
  /** Types that a user meets in the declarations and cannot import. */
  readonly hidden: readonly string[];
  /** The exported names by entry point, with the members of classes, one name a line. */
  readonly names: string;
}

/** Reads the declarations that the package is published with. */
export function publishedTypes(): PublishedTypes {
  const project = compiledProject(
    { 'all.ts': ENTRIES.map(([entry]) => `import '${entry}';\n`).join('') },
    { skipLibCheck: false },
  );
  const folder = libraryDeclarations();
  // Names need no types of others.
  const options = { module: ts.ModuleKind.NodeNext, noLib: true, types: [] };
  const program = ts.createProgram(
    ENTRIES.map(([, file]) => join(folder, file)),
    options,
  );
  const checker = program.getTypeChecker();
  const exports = ENTRIES.map(([entry, file]) => ({
    entry,
    symbols: exportsOf(checker, program.getSourceFile(join(folder, file))),
  }));
  return {
    errors: compile(project),
    hidden: hiddenTypes(checker, new Set(exports.flatMap(({ symbols }) => [...symbols.values()])), folder),
    names: exports.map(({ entry, symbols }) => `${entry}\n${[...symbols].map(lineOf).sort().join('')}`).join('\n'),
  };
}

function exportsOf(checker: TS.TypeChecker, file: TS.SourceFile | undefined): Map<string, TS.Symbol> {
  const module = file && checker.getSymbolAtLocation(file);
  return new Map(
    module && checker.getExportsOfModule(module).map((symbol) => [symbol.name, targetOf(checker, symbol)]),
  );
}

function targetOf(checker: TS.TypeChecker, symbol: TS.Symbol): TS.Symbol {
  return symbol.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(symbol) : symbol;
}

function lineOf([name, symbol]: [string, TS.Symbol]): string {
  const isClass = (symbol.flags & ts.SymbolFlags.Class) !== 0;
  const members = [...(isClass ? (symbol.members?.keys() ?? []) : [])]
    .map(String)
    .filter((member) => /^[a-z]/i.test(member));
  return `  ${name}${members.length > 0 ? `: ${members.sort().join(' ')}` : ''}\n`;
}

/** Follows every name in the exported declarations. What a class or an interface inherits from need not be exported itself. */
function hiddenTypes(checker: TS.TypeChecker, exported: ReadonlySet<TS.Symbol>, folder: string): string[] {
  const seen = new Set<TS.Symbol>();
  const hidden = new Set<string>();
  const visit = (symbol: TS.Symbol, isBase: boolean): void => {
    if (seen.has(symbol)) return;
    seen.add(symbol);
    for (const declaration of symbol.declarations ?? []) {
      if (!declaration.getSourceFile().fileName.startsWith(folder)) continue;
      const isImportable = (ts.getCombinedModifierFlags(declaration) & ts.ModifierFlags.Export) !== 0;
      if (isImportable && !isBase && !exported.has(symbol)) hidden.add(symbol.name);
      walk(declaration, false);
    }
  };
  const walk = (node: TS.Node, isBase: boolean): void => {
    const symbol = ts.isIdentifier(node) ? checker.getSymbolAtLocation(node) : undefined;
    if (symbol) visit(targetOf(checker, symbol), isBase);
    ts.forEachChild(node, (child) => walk(child, isBase || ts.isHeritageClause(child)));
  };
  for (const symbol of exported) visit(symbol, false);
  return [...hidden].sort();
}
