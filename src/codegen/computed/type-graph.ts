import type { Declaration } from '../definition-files.ts';
import type { LiteralValue, TypeModel } from '../model.ts';
import { literalText } from '../type-text.ts';
import type { DeclaredProperty } from './find-declaration.ts';

/** A type as the compiler has evaluated it, in plain data. Nodes may form cycles. */
export type TypeNode = { readonly parts: readonly TypeNode[] } & (
  | { readonly kind: 'scalar'; readonly type: TypeModel }
  /** `owner` is set for the members of a numeric enum. */
  | { readonly kind: 'literals'; readonly values: readonly LiteralValue[]; readonly owner?: Declaration | undefined }
  | { readonly kind: 'template'; readonly texts: readonly string[] }
  /** A union has neither `null` nor `undefined` among its parts. Without parts, it is `never`. */
  | { readonly kind: 'list' | 'set' | 'map' | 'record' | 'union' | 'nullable' | 'undefinable' }
  | { readonly kind: 'tuple'; readonly required: number; readonly hasRest: boolean }
  /**
   * The part of an object is the type of its index signature. Its properties are read on demand,
   * and sorted by name.
   */
  | { readonly kind: 'object'; readonly properties: () => readonly PropertyNode[] }
  | UnsendableNode
);

export interface UnsendableNode {
  readonly kind: 'unsendable';
  /** What a message says after the name of the property, such as `is a function`. */
  readonly reason: string;
  readonly hint: string;
}

export interface PropertyNode {
  readonly name: string;
  readonly optional: boolean;
  readonly type: TypeNode;
  /** The declaration that the compiler traces the property to. */
  readonly declared: DeclaredProperty | undefined;
  /**
   * What still holds of that declaration: its whole type but for `null` and `undefined`, only its
   * doc tags, or nothing.
   */
  readonly keeps: 'type' | 'tags' | 'nothing';
}

/**
 * The nodes of one type, ranked by their structure alone. Compilers differ in the order of a
 * union's members, in which equal types they share, and in how far they unroll a recursive one.
 * None of that shows in the ranks.
 */
export class TypeGraph {
  readonly root: TypeNode;
  readonly nodes: readonly TypeNode[];
  readonly #ranks: ReadonlyMap<TypeNode, number>;
  readonly #reachable = new Map<number, ReadonlySet<number>>();

  constructor(root: TypeNode) {
    const nodes = nodesFrom([root]);
    this.root = nodes.size > MAX_NODES ? TOO_LARGE : root;
    this.nodes = nodes.size > MAX_NODES ? [TOO_LARGE] : [...nodes];
    this.#ranks = rank(this.nodes);
  }

  /** Nodes of equal structure have equal ranks. */
  rankOf(node: TypeNode): number {
    return this.#ranks.get(node) ?? -1;
  }

  /** The distinct members of a union, by rank. */
  membersOf({ parts }: TypeNode): readonly TypeNode[] {
    return [...new Map(parts.map((part) => [this.rankOf(part), part]))]
      .sort(([a], [b]) => a - b)
      .map(([, part]) => part);
  }

  /** Whether `outer` contains a type that equals `inner`, at any depth. */
  contains(outer: TypeNode, inner: TypeNode): boolean {
    if (!this.#ranks.has(outer)) return false;
    const key = this.rankOf(outer);
    const ranks = this.#reachable.get(key) ?? new Set([...nodesFrom(edgesOf(outer))].map((node) => this.rankOf(node)));
    this.#reachable.set(key, ranks);
    return ranks.has(this.rankOf(inner));
  }
}

/** A type without its `null` and `undefined`. */
export function presentPart(node: TypeNode): TypeNode {
  return node.kind === 'nullable' || node.kind === 'undefinable' ? presentPart(node.parts[0] as TypeNode) : node;
}

/** The wrappers that {@link presentPart} removes. */
export function wrappersOf(node: TypeNode): readonly ('nullable' | 'undefinable')[] {
  return node.kind === 'nullable' || node.kind === 'undefinable'
    ? [node.kind, ...wrappersOf(node.parts[0] as TypeNode)]
    : [];
}

export function isNever({ kind, parts }: TypeNode): boolean {
  return kind === 'union' && parts.length === 0;
}

/** Finds what cannot be sent of a type, without looking at properties. */
export function findUnsendable(root: TypeNode): UnsendableNode | undefined {
  const nodes = new Set([root]);
  for (const node of nodes) {
    if (node.kind === 'unsendable') return node;
    for (const part of node.parts) nodes.add(part);
  }
  return undefined;
}

/** Stops soon after {@link MAX_NODES}, because a generic type can grow without end. */
function nodesFrom(roots: readonly TypeNode[]): ReadonlySet<TypeNode> {
  const nodes = new Set(roots);
  for (const node of nodes) {
    if (nodes.size > MAX_NODES) break;
    for (const edge of edgesOf(node)) nodes.add(edge);
  }
  return nodes;
}

/** A property that keeps its type is read from its declaration, so the graph ends there. */
function edgesOf(node: TypeNode): readonly TypeNode[] {
  return node.kind === 'object'
    ? [...node.parts, ...node.properties().flatMap(({ keeps, type }) => (keeps === 'type' ? [] : [type]))]
    : node.parts;
}

/** Partition refinement, as in Moore's minimization of automata. */
function rank(nodes: readonly TypeNode[]): ReadonlyMap<TypeNode, number> {
  let keys = nodes.map(labelOf);
  for (let count = 0; ; ) {
    const order = new Map([...new Set(keys)].sort().map((key, index) => [key, index]));
    const ranks = new Map(nodes.map((node, index) => [node, order.get(keys[index] as string) as number]));
    if (order.size === count) return ranks;
    count = order.size;
    const digits = (node: TypeNode): string => String(ranks.get(node)).padStart(6, '0');
    keys = nodes.map((node) => {
      const edges = edgesOf(node).map(digits);
      return [digits(node), ...(node.kind === 'union' ? new Set(edges.sort()) : edges)].join();
    });
  }
}

/** What tells nodes apart, besides their edges. */
function labelOf(node: TypeNode): string {
  if (node.kind === 'literals') return JSON.stringify([node.kind, node.values.map(literalText), node.owner?.name]);
  if (node.kind !== 'object') return JSON.stringify({ ...node, parts: undefined });
  const properties = node.properties();
  const declarations = properties.map(({ keeps, declared, type }) =>
    keeps === 'nothing'
      ? []
      : [declared?.text, declared?.limits.map(({ name, text }) => [name, text]), wrappersOf(type)],
  );
  // Equal annotations may mean different types in different files. Their paths come last, so that
  // they seldom decide an order.
  const files = properties.map(({ keeps, declared }) => (keeps === 'type' ? declared?.scope.file.source.path : ''));
  return JSON.stringify([node.kind, properties.map(({ name, optional }) => [name, optional]), declarations, files]);
}

/** How many types a computed one may consist of. */
export const MAX_NODES = 5_000;

export const TOO_LARGE: TypeNode & UnsendableNode = {
  kind: 'unsendable',
  parts: [],
  reason: 'is too large, or endless',
  hint: 'name the properties to send with Pick, or declare interfaces for the inner parts',
};
