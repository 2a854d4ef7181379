import { docCommentBefore } from '../doc-comments.ts';
import { type EnumModel, partsOf, type TypeModel } from '../model.ts';
import type { Outline, Outlines, PropertyOutline, Source } from './outlines.ts';
import { type PropertyNode, presentPart, type TypeNode } from './type-graph.ts';

/** A property of a computed type, with all properties of its object. */
export interface Step {
  readonly property: PropertyNode;
  readonly siblings: ReadonlySet<string>;
}

/**
 * The sources that one computed type is made from. The compiler forgets `int32`, doc tags and the
 * names of numbers, and often which declaration a property comes from. This class finds them again,
 * by the names of the properties.
 */
export class Provenance {
  /** Every source that the type names, directly or not, the nearest first. */
  readonly outlines: ReadonlySet<Outline>;
  readonly #root: Outline;
  readonly #reader: Outlines;
  readonly #replacements: ReadonlySet<string>;
  readonly #byName = new Map<string, PropertyOutline[]>();
  /** The limits and enums of all sources. */
  #marked: Marks | undefined;

  constructor(source: Source, reader: Outlines) {
    this.#reader = reader;
    this.#root = reader.of(source);
    const outlines = new Set([this.#root]);
    for (const { references, properties } of outlines) {
      for (const reference of references) outlines.add(reader.of(reference));
      for (const property of properties) {
        outlines.add(property.value);
        const namesakes = this.#byName.get(property.name);
        if (namesakes === undefined) this.#byName.set(property.name, [property]);
        else namesakes.push(property);
      }
    }
    this.outlines = outlines;
    this.#replacements = new Set([...outlines].flatMap(({ replacements }) => replacements));
  }

  /** The doc comment of a property, unless it could be that of another one. */
  docOf(step: Step): readonly string[] {
    if (step.property.declared?.doc.length) return step.property.declared.doc;
    const origins = this.#originsOf(step);
    const first =
      origins.length === 1
        ? origins[0]
        : origins.find(({ siblings }) => siblings.every((name) => step.siblings.has(name)));
    if (first === undefined) return [];
    return docCommentBefore(first.value.scope.file, first.node.start).lines;
  }

  /**
   * Compares the model of the value at a path with its sources. Returns the limits that it lacks,
   * and the enums of its numbers.
   */
  compare(
    type: TypeModel,
    path: readonly Step[],
  ): { readonly lost: readonly string[]; readonly enums: readonly EnumModel[] } {
    const { limits, enums } = this.#marksAt(path, type);
    const parts = flatten(type);
    const kept = parts.flatMap((part) =>
      part.kind === 'limited' ? Object.keys(part.limits).map((name) => `@${name}`) : [],
    );
    const numbers = parts.flatMap((part) =>
      part.kind === 'literals' ? part.values.filter((value) => typeof value === 'number') : [],
    );
    return {
      lost: limits.filter((limit) => !kept.includes(limit) && parts.some((part) => fits(limit, part))),
      enums: numbers.length === 0 ? [] : this.#enumsOf(numbers, enums),
    };
  }

  /**
   * Whether a mapped type among the sources may have replaced a property's type with this one,
   * which only looks the same.
   */
  mayReplace(node: TypeNode): boolean {
    const bare = presentPart(node);
    const item = bare.kind === 'list' ? bare.parts[0] : bare;
    return item?.kind === 'scalar' && item.type.kind === 'scalar' && this.#replacements.has(item.type.scalar);
  }

  /**
   * The candidates that name these numbers. A default or an option, such as `{ length: 2 }`, has
   * only some of them.
   */
  #enumsOf(numbers: readonly number[], candidates: readonly EnumModel[]): readonly EnumModel[] {
    const valuesOf = ({ members }: EnumModel): readonly number[] => [...members.values()];
    const covers = (values: readonly number[]): boolean => numbers.every((one) => values.includes(one));
    const whole = candidates.filter((model) => covers(valuesOf(model)));
    if (whole.length > 0) return whole;
    const partial = candidates.filter((model) => valuesOf(model).every((one) => numbers.includes(one)));
    if (covers(partial.flatMap(valuesOf))) return partial;
    return partial.filter(
      ({ members }) =>
        members.size > 1 && ![...this.outlines].some(({ lookups }) => lookups.some((name) => members.has(name))),
    );
  }

  #marksAt(path: readonly Step[], type: TypeModel): Marks {
    this.#marked ??= marksOf(this.outlines, [...this.#byName.values()].flat());
    if (this.#marked.limits.length + this.#marked.enums.length === 0) return this.#marked;
    const origins = path.map((step) => this.#originsOf(step));
    const own = origins.at(-1) ?? [];
    const isPlain = flatten(type).every(({ kind }) => kind !== 'shape');
    // A plain value without a namesake, such as a renamed property, may come from anywhere.
    if (isPlain && own.length === 0) return this.#marked;
    const around = this.#follow([this.#root, ...origins.flat().map(({ value }) => value)], false);
    // A plain value that was declared as an object type is one of its properties.
    const unwrapped = own
      .filter(({ node }) => isPlain && node.type === 'TSPropertySignature')
      .map(({ value }) => value);
    const inside = this.#follow(unwrapped, true);
    return marksOf(new Set([...around.outlines, ...inside.outlines]), [
      ...own,
      ...around.properties,
      ...inside.properties,
    ]);
  }

  /**
   * Returns what some outlines name or look up, and with `entersObjects` also what their properties
   * do.
   */
  #follow(
    start: readonly Outline[],
    entersObjects: boolean,
  ): { readonly outlines: ReadonlySet<Outline>; readonly properties: readonly PropertyOutline[] } {
    const outlines = new Set(start);
    const properties: PropertyOutline[] = [];
    for (const outline of outlines) {
      const lookedUp = outline.lookups.flatMap((name) => this.#byName.get(name) ?? []);
      for (const reference of outline.references) outlines.add(this.#reader.of(reference));
      for (const property of entersObjects ? [...lookedUp, ...outline.properties] : lookedUp) {
        outlines.add(property.value);
        properties.push(property);
      }
    }
    return { outlines, properties };
  }

  /** The declaration that the compiler names, or else all properties of that name. */
  #originsOf(step: Step): readonly PropertyOutline[] {
    const namesakes = this.#byName.get(step.property.name) ?? [];
    const linked = namesakes.filter(({ node }) => node === step.property.declared?.node);
    return linked.length > 0 ? linked : namesakes;
  }
}

interface Marks {
  readonly limits: readonly string[];
  readonly enums: readonly EnumModel[];
}

function marksOf(outlines: ReadonlySet<Outline>, tagged: readonly PropertyOutline[]): Marks {
  const tags = tagged.flatMap(({ tags }) => tags);
  return {
    limits: [...new Set([...[...outlines].flatMap(({ limits }) => limits), ...tags])],
    enums: [...outlines].flatMap(({ enums }) => enums),
  };
}

/** A type and its parts, without the fields of objects. */
function flatten(type: TypeModel): readonly TypeModel[] {
  const members = type.kind === 'shape' && type.shape.isMixed === true ? type.shape.expression?.parts : undefined;
  return [type, ...(members ?? partsOf(type)).flatMap(flatten)];
}

/** Whether a limit could apply to a type. */
function fits(limit: string, type: TypeModel): boolean {
  const kind = type.kind === 'scalar' ? type.scalar : type.kind;
  if (limit === '@pattern') return kind === 'string';
  if (limit.endsWith('Length')) return /^(?:string|bytes|list|set|map|record|\w+Array)$/u.test(kind);
  return limit.startsWith('@')
    ? kind === 'number' || kind === 'bigint'
    : kind === (limit.endsWith('64') ? 'bigint' : 'number');
}
