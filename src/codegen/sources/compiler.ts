/**
 * One program of the user's TypeScript compiler. The interfaces in this file describe the subset
 * that the public APIs of TypeScript 5, 6 and 7.1 have in common.
 */
export interface Compiler {
  readonly api: CompilerApi;
  readonly checker: Checker;
  /** Returns the syntax tree of a file, or `undefined` if the file is not in the program. */
  fileOf(path: string): CompilerNode | undefined;
  errorsOf(file: CompilerNode): readonly CompilerError[];
  /**
   * Returns the members of a union or intersection, or the placeholder types of a template literal.
   */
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
   * Returns the compiler of a definition's project, or the reason why none is available. Exceptions
   * from the compiler are not caught.
   */
  open(definition: string): Compiler | { readonly message: string; readonly hint: string };
  /**
   * Whether an import points into the generator's output folder, which may not exist in a fresh
   * checkout.
   */
  isGenerated(file: string, specifier: string): boolean;
}

/** The enums and functions of the `typescript` module that the generator uses. */
export interface CompilerApi {
  readonly TypeFlags: Readonly<Record<TypeFlag, number>>;
  readonly SymbolFlags: Readonly<Record<'Alias' | 'Class' | 'Method' | 'Optional', number>>;
  readonly ElementFlags: Readonly<Record<'Required' | 'Rest', number>>;
  isTypeNode(node: CompilerNode): boolean;
  isIdentifier(node: CompilerNode): boolean;
}

/** The members of TypeScript's `TypeFlags` that the generator tests. */
export type TypeFlag =
  | `${'String' | 'Number' | 'BigInt' | 'Boolean'}${'' | 'Literal'}`
  | ('Any' | 'Unknown' | 'Never' | 'Null' | 'Undefined' | 'Void')
  | ('EnumLiteral' | 'TemplateLiteral' | 'NonPrimitive' | 'Object' | 'Union' | 'Intersection');

/** The methods of TypeScript's type checker that the generator uses. */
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

/** A type of the TypeScript compiler. */
export interface CompilerType {
  readonly flags: number;
  readonly value?: unknown;
  /** The fixed strings between the placeholders of a template literal type. */
  readonly texts?: readonly string[];
  getSymbol(): CompilerSymbol | undefined;
  getNumberIndexType(): CompilerType | undefined;
  getCallSignatures(): readonly unknown[];
  getConstructSignatures(): readonly unknown[];
}

/** A symbol of the TypeScript compiler, such as a property or an imported name. */
export interface CompilerSymbol {
  readonly name: string;
  readonly flags: number;
}

/** A syntax node of the TypeScript compiler. */
export interface CompilerNode {
  readonly pos: number;
  readonly end: number;
  readonly name?: CompilerNode | undefined;
  readonly type?: CompilerNode | undefined;
  getStart(): number;
  getSourceFile(): { readonly fileName: string };
  forEachChild<T>(visit: (child: CompilerNode) => T | undefined): T | undefined;
}

/** An error that the TypeScript compiler reports for a range of a file. */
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
