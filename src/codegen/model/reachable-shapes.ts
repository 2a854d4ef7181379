// Searches the graph of a service's types.

import type { Declaration } from '../sources/definition-files.ts';
import {
  type AliasModel,
  isDescribedBody,
  partsOf,
  rootTypesOf,
  type ServiceModel,
  type Shape,
  shapesIn,
  type TypeModel,
  typesIn,
} from './model.ts';
import { AS_DEFINED, namedText, type TypeNames } from './type-text.ts';

/** The types that the messages of a service contain, in the order in which they are first found. */
export interface Reachable {
  readonly shapes: readonly Shape[];
  /** Every declaration that generated code names. */
  readonly declarations: readonly Declaration[];
  readonly aliases: readonly AliasModel[];
}

/**
 * Finds all types that the messages of a service contain. If `extent` is `'compact'`, the search
 * does not descend into self-describing types.
 */
export function reachableFrom(service: ServiceModel, extent: 'all' | 'compact' = 'all'): Reachable {
  const shapes = new Set<Shape>();
  const declarations = new Set<Declaration>();
  const aliases = new Set<AliasModel>();
  const names: TypeNames = { ...AS_DEFINED, declared: (declaration) => declarations.add(declaration) };
  const visit = (type: TypeModel): void => {
    if (type.kind === 'shape') {
      if (shapes.has(type.shape)) return;
      shapes.add(type.shape);
      namedText(type.shape, names);
      if (extent === 'all' || !isDescribedBody(type.shape.body)) for (const part of typesIn(type.shape)) visit(part);
    } else if (type.kind === 'alias') {
      if (aliases.has(type)) return;
      if (type.declaration !== undefined) aliases.add(type);
      namedText(type, names);
    }
    for (const part of partsOf(type)) visit(part);
  };
  for (const type of rootTypesOf(service)) visit(type);
  return { shapes: [...shapes], declarations: [...declarations], aliases: [...aliases] };
}

/**
 * Returns the shapes that can contain themselves. Their generated functions limit the nesting
 * depth.
 */
export function recursiveShapes(shapes: readonly Shape[]): ReadonlySet<Shape> {
  const partsByShape = new Map(shapes.map((shape) => [shape, partsOfShape(shape)]));
  const containersByShape = new Map<Shape, Shape[]>(shapes.map((shape) => [shape, []]));
  for (const [shape, innerShapes] of partsByShape)
    for (const part of innerShapes) containersByShape.get(part)?.push(shape);
  // Kosaraju's algorithm for strongly connected components: a search along the reversed edges, in
  // reverse post-order, reaches exactly the shapes that share a cycle with its start.
  const visitedShapes = new Set<Shape>();
  const postOrder = shapes.flatMap((shape) => depthFirstPostOrder(shape, partsByShape, visitedShapes));
  const shapesInCycles = new Set<Shape>();
  const groupedShapes = new Set<Shape>();
  for (const shape of postOrder.reverse()) {
    const stronglyConnectedShapes = depthFirstPostOrder(shape, containersByShape, groupedShapes);
    if (stronglyConnectedShapes.length > 1 || partsByShape.get(shape)?.has(shape) === true)
      for (const member of stronglyConnectedShapes) shapesInCycles.add(member);
  }
  return shapesInCycles;
}

function partsOfShape(shape: Shape): ReadonlySet<Shape> {
  return new Set(isDescribedBody(shape.body) ? [] : typesIn(shape).flatMap(shapesIn));
}

/**
 * Depth-first search: returns the unvisited shapes that are reachable from `start`, in post-order.
 * It uses an explicit stack, because a long chain of types would overflow the call stack.
 */
function depthFirstPostOrder(start: Shape, next: ReadonlyMap<Shape, Iterable<Shape>>, visited: Set<Shape>): Shape[] {
  if (visited.has(start)) return [];
  visited.add(start);
  const postOrder: Shape[] = [];
  const stack = [{ shape: start, rest: (next.get(start) ?? [])[Symbol.iterator]() }];
  for (let topFrame = stack.at(-1); topFrame !== undefined; topFrame = stack.at(-1)) {
    const { done, value } = topFrame.rest.next();
    if (done === true) {
      stack.pop();
      postOrder.push(topFrame.shape);
    } else if (!visited.has(value)) {
      visited.add(value);
      stack.push({ shape: value, rest: (next.get(value) ?? [])[Symbol.iterator]() });
    }
  }
  return postOrder;
}
