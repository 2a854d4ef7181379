/**
 * Maps a declaration that the TypeScript compiler reports, by its file and offset, to the
 * generator's own syntax tree.
 */
import type { Expression, Node, TSType } from 'oxc-parser';
import { type Declaration, type DefinitionFile, namePath, type Scope } from '../sources/definition-files.ts';
import { type DocTag, docCommentBefore } from '../sources/doc-comments.ts';
import { literalValue } from './lower-constant.ts';
import { isLimit } from './lower-limits.ts';

/** A property of an interface, a class or an object literal. */
export interface DeclaredProperty {
  readonly node: Node;
  readonly scope: Scope;
  /**
   * The property's type annotation. It is `undefined` if there is none, and also inside a function
   * body, whose local names the generator cannot resolve.
   */
  readonly annotation: TSType | undefined;
  readonly text: string;
  readonly doc: readonly string[];
  readonly limits: readonly DocTag[];
}

/** Returns the property whose name begins at an offset. */
export function propertyAt(file: DefinitionFile, offset: number): DeclaredProperty | undefined {
  const nodes = nodesAround(file, offset);
  const node = nodes.findLast(isProperty);
  if (node?.key.start !== offset) return undefined;
  const scope = scopeOf(file, nodes);
  const annotation = scope && node.type !== 'Property' ? node.typeAnnotation?.typeAnnotation : undefined;
  const annotationText = annotation === undefined ? '' : file.source.text.slice(annotation.start, annotation.end);
  const { lines: doc, tags } = docCommentBefore(file, node.start);
  return {
    node,
    scope: scope ?? file.scope,
    annotation,
    text: annotationText,
    doc,
    limits: tags.filter(({ name }) => isLimit(name)),
  };
}

/** Returns the enum whose declaration contains an offset. */
export function enumAt(file: DefinitionFile, offset: number): Declaration | undefined {
  const nodes = nodesAround(file, offset);
  const node = nodes.find((one) => one.type === 'TSEnumDeclaration');
  return node && scopeOf(file, nodes)?.declarations.get(node.id.name);
}

/** The syntax node of a property in an interface, a class or an object literal. */
export type PropertySyntax = Extract<Node, { key: unknown; computed: boolean }> & {
  readonly type: 'TSPropertySignature' | 'PropertyDefinition' | 'Property';
};

/** Whether a node declares a property of an interface, a class or an object literal. */
export function isProperty(node: Node): node is PropertySyntax {
  return node.type === 'TSPropertySignature' || node.type === 'PropertyDefinition' || node.type === 'Property';
}

/** Returns the name of a property, or `undefined` if the name is computed. */
export function propertyNameOf({ key, computed }: PropertySyntax): string | undefined {
  if (computed) return undefined;
  return key.type === 'Identifier' ? key.name : String(literalValue(key as Expression));
}

/** The nodes directly below a node. */
export function childrenOf(node: Node): readonly Node[] {
  return Object.values(node)
    .flat()
    .filter((part): part is Node => typeof part === 'object' && part !== null && 'type' in part);
}

/** The nodes that contain an offset, the outermost first. */
export function nodesAround(file: DefinitionFile, offset: number): readonly Node[] {
  const containsOffset = ({ start, end }: Node): boolean => start <= offset && offset < end;
  const nodes: Node[] = [];
  for (let node: Node | undefined = file.statements.find(containsOffset); node !== undefined; ) {
    nodes.push(node);
    const children: readonly Node[] = node.type === 'TSModuleBlock' ? node.body : childrenOf(node);
    node = children.find(containsOffset);
  }
  return nodes;
}

function scopeOf(file: DefinitionFile, nodes: readonly Node[]): Scope | undefined {
  let scope: Scope | undefined = file.scope;
  for (const node of nodes) {
    if (node.type === 'BlockStatement') return undefined;
    if (node.type !== 'TSModuleDeclaration') continue;
    if (node.id.type === 'Literal') scope = scope?.declaredModules.get(node.id.value);
    for (const name of namePath(node.id) ?? []) scope = scope?.namespaces.get(name);
  }
  return scope;
}
