/**
 * The user's TypeScript, with one program. These interfaces list what the public APIs of 5, 6 and
 * 7.1 have in common.
 */
export interface Compiler {
  readonly api: CompilerApi;
  readonly checker: Checker;
  /** Returns `undefined` for a file that is not in the program. */
  fileOf(path: string): CompilerNode | undefined;
  errorsOf(file: CompilerNode): readonly CompilerError[];
  /** The members of a union or intersection, or the gaps of a template literal. */
  partsOf(type: CompilerType): readonly CompilerType[];
  elementFlagsOf(tuple: CompilerType): readonly number[];
  indexSignaturesOf(
    type: CompilerType,
  ): readonly { readonly keyType: CompilerType; readonly valueType: CompilerType }[];
  typesOf(symbols: readonly CompilerSymbol[]): readonly CompilerType[];
  declarationsOf(symbol: CompilerSymbol): readonly CompilerNode[];
}

/** The compilers of one run of the generator. */
export interface Compilers {
  /**
   * Returns the compiler of a definition's project, or why there is none. Whatever the compiler
   * throws passes through.
   */
  open(definition: string): Compiler | { readonly message: string; readonly hint: string };
  /**
   * Whether an import leads into the generator's output folder, which a fresh checkout may lack.
   */
  isGenerated(file: string, specifier: string): boolean;
}

export interface CompilerApi {
  readonly TypeFlags: Readonly<Record<TypeFlag, number>>;
  readonly SymbolFlags: Readonly<Record<'Alias' | 'Class' | 'Method' | 'Optional', number>>;
  readonly ElementFlags: Readonly<Record<'Required' | 'Rest', number>>;
  isTypeNode(node: CompilerNode): boolean;
  isIdentifier(node: CompilerNode): boolean;
}

export type TypeFlag =
  | `${'String' | 'Number' | 'BigInt' | 'Boolean'}${'' | 'Literal'}`
  | ('Any' | 'Unknown' | 'Never' | 'Null' | 'Undefined' | 'Void')
  | ('EnumLiteral' | 'TemplateLiteral' | 'NonPrimitive' | 'Object' | 'Union' | 'Intersection');

export interface Checker {
  getTypeFromTypeNode(node: CompilerNode): CompilerType;
  getPropertiesOfType(type: CompilerType): readonly CompilerSymbol[];
  getTypeArguments(type: CompilerType): readonly CompilerType[];
  getAnyType(): CompilerType;
  getSymbolAtLocation(node: CompilerNode): CompilerSymbol | undefined;
  getAliasedSymbol(symbol: CompilerSymbol): CompilerSymbol;
  isUnknownSymbol(symbol: CompilerSymbol): boolean;
  isArrayType(type: CompilerType): boolean;
  isTupleType(type: CompilerType): boolean;
  typeToString(type: CompilerType): string;
}

export interface CompilerType {
  readonly flags: number;
  /** The value of a literal. */
  readonly value?: unknown;
  /** The fixed texts of a template literal. */
  readonly texts?: readonly string[];
  getSymbol(): CompilerSymbol | undefined;
  getNumberIndexType(): CompilerType | undefined;
  getCallSignatures(): readonly unknown[];
  getConstructSignatures(): readonly unknown[];
}

export interface CompilerSymbol {
  readonly name: string;
  readonly flags: number;
}

export interface CompilerNode {
  readonly pos: number;
  readonly end: number;
  /** The name of a declaration. */
  readonly name?: CompilerNode | undefined;
  /** The type annotation of a declaration. */
  readonly type?: CompilerNode | undefined;
  getStart(): number;
  getSourceFile(): { readonly fileName: string };
  forEachChild<T>(visit: (child: CompilerNode) => T | undefined): T | undefined;
}

export interface CompilerError {
  readonly code: number;
  readonly text: string;
  readonly start: number;
  readonly end: number;
}

/** Returns the outermost node below `parent` that covers exactly this range, and passes a test. */
export function findNode(
  parent: CompilerNode | undefined,
  range: { readonly start: number; readonly end: number },
  test: (node: CompilerNode) => boolean,
): CompilerNode | undefined {
  return parent?.forEachChild((node) => {
    if (node.pos > range.start || node.end < range.end) return undefined;
    return node.end === range.end && test(node) && node.getStart() === range.start ? node : findNode(node, range, test);
  });
}
