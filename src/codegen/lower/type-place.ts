import type { TSType } from 'oxc-parser';
import type { TypeExpression, TypeModel } from '../model/model.ts';
import type { Declaration, Scope, Spanned } from '../sources/definition-files.ts';

/** The context in which a type is written, which lowering needs in addition to its syntax. */
export interface TypePlace {
  readonly scope: Scope;
  /** The PascalCase name to give an inline object type in this position. */
  readonly inlineName: string;
  /**
   * The arguments of the type parameters in scope, by name; `undefined` for an argument that was
   * refused.
   */
  readonly environment?: ReadonlyMap<string, TypeModel | undefined> | undefined;
  /**
   * Set if the type is the whole body of a named declaration. An object type, or a union or
   * intersection of objects, then takes the declaration's name.
   */
  readonly naming?: Naming | undefined;
  /** Set inside a type that the TypeScript compiler has evaluated. */
  readonly isComputed?: boolean;
}

/** A syntax node together with the context in which it is written. */
export interface TypeAt {
  readonly node: Spanned;
  readonly place: TypePlace;
}

/** The declaration that gives a type its name. */
export interface Naming {
  readonly declaration: Declaration;
  /** PascalCase: the declaration's name, or for a generic one a name such as `PageOfUser`. */
  readonly name: string;
  /** Set for a generic type with its arguments. */
  readonly expression: TypeExpression | undefined;
}

/**
 * A type that is referred to by its name, perhaps with type arguments: `User`, `Page<User>`,
 * `Map<string, User>`.
 */
export interface TypeReference {
  readonly node: Spanned;
  /** The parts of the dotted name. There are several for a type in a namespace. */
  readonly path: readonly string[];
  readonly args: readonly TSType[];
  /** The module of `import('module').Name`. */
  readonly specifier?: string | undefined;
}

/**
 * A site is a type expression in the source code that the compiler can be asked to evaluate. An
 * expression that has type parameters in scope cannot be a site. `outer` is the site that the
 * generator was processing when it reached this one.
 */
export interface Site extends TypeAt {
  readonly outer: Site | undefined;
}
