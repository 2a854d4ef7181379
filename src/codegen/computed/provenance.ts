import { docCommentBefore } from '../doc-comments.ts';
import { type EnumModel, partsOf, type TypeModel } from '../model.ts';
import type { PropertySummary, Source, SourceSummarizer, SourceSummary } from './source-summary.ts';
import { type PropertyNode, presentPart, type TypeNode } from './type-graph.ts';

/**
 * One step of a path into a computed type: a property, with the names of all properties of its
 * object.
 */
export interface PathStep {
  readonly property: PropertyNode;
  readonly siblings: ReadonlySet<string>;
}

/**
 * The source declarations from which one computed type is derived. The compiler's types do not
 * carry `int32`, doc tags or the names of numbers, and often do not say which declaration a
 * property comes from. This class recovers that information by matching property names.
 */
export class Provenance {
  /**
   * The summaries of all sources that the type refers to, directly or indirectly, the nearest
   * first.
   */
  readonly summaries: ReadonlySet<SourceSummary>;
  readonly #root: SourceSummary;
  readonly #summarizer: SourceSummarizer;
  readonly #replacements: ReadonlySet<string>;
  readonly #byName = new Map<string, PropertySummary[]>();
  /** The limits and enums of all sources together, computed when they are first needed. */
  #allLimitsAndEnums: LimitsAndEnums | undefined;

  constructor(source: Source, summarizer: SourceSummarizer) {
    this.#summarizer = summarizer;
    this.#root = summarizer.of(source);
    const summaries = new Set([this.#root]);
    for (const { references, properties } of summaries) {
      for (const reference of references) summaries.add(summarizer.of(reference));
      for (const property of properties) {
        summaries.add(property.value);
        const sameNameProperties = this.#byName.get(property.name);
        if (sameNameProperties === undefined) this.#byName.set(property.name, [property]);
        else sameNameProperties.push(property);
      }
    }
    this.summaries = summaries;
    this.#replacements = new Set([...summaries].flatMap(({ replacements }) => replacements));
  }

  /**
   * Returns the doc comment of a property. The result is empty if several source properties have
   * that name and it is unclear which one is meant.
   */
  docOf(step: PathStep): readonly string[] {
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
   * Compares the lowered type at a path with its sources. Returns the limits that the sources have
   * and the type has lost, and the enums that give names to the type's numbers.
   */
  compare(
    type: TypeModel,
    path: readonly PathStep[],
  ): { readonly lost: readonly string[]; readonly enums: readonly EnumModel[] } {
    const { limits, enums } = this.#limitsAndEnumsAt(path, type);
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
   * Whether a mapped type among the sources assigns this scalar type to its properties. If so, a
   * property's type may only look the same as in its declaration, and the declared limits may not
   * apply.
   */
  mayReplace(node: TypeNode): boolean {
    const bare = presentPart(node);
    const item = bare.kind === 'list' ? bare.parts[0] : bare;
    return item?.kind === 'scalar' && item.type.kind === 'scalar' && this.#replacements.has(item.type.scalar);
  }

  /**
   * Chooses the candidate enums that these numbers come from. Candidates that contain all the
   * numbers are preferred, because a default or an options object, such as `{ length: 2 }`, can
   * match some of them by accident.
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
        members.size > 1 && ![...this.summaries].some(({ lookups }) => lookups.some((name) => members.has(name))),
    );
  }

  #limitsAndEnumsAt(path: readonly PathStep[], type: TypeModel): LimitsAndEnums {
    this.#allLimitsAndEnums ??= limitsAndEnumsOf(this.summaries, [...this.#byName.values()].flat());
    if (this.#allLimitsAndEnums.limits.length + this.#allLimitsAndEnums.enums.length === 0)
      return this.#allLimitsAndEnums;
    const origins = path.map((step) => this.#originsOf(step));
    const own = origins.at(-1) ?? [];
    const isPlain = flatten(type).every(({ kind }) => kind !== 'shape');
    // If no source property has this name, as after a rename, a non-object value may come from any
    // source.
    if (isPlain && own.length === 0) return this.#allLimitsAndEnums;
    const around = this.#follow([this.#root, ...origins.flat().map(({ value }) => value)], false);
    // If a non-object value was declared with an object type, it was extracted from that object. So
    // the object's properties count as sources too.
    const unwrapped = own
      .filter(({ node }) => isPlain && node.type === 'TSPropertySignature')
      .map(({ value }) => value);
    const inside = this.#follow(unwrapped, true);
    return limitsAndEnumsOf(new Set([...around.summaries, ...inside.summaries]), [
      ...own,
      ...around.properties,
      ...inside.properties,
    ]);
  }

  /**
   * Collects the summaries that are reachable from `start` through references and property lookups.
   * If `entersObjects` is set, it also descends into all of their properties.
   */
  #follow(
    start: readonly SourceSummary[],
    entersObjects: boolean,
  ): { readonly summaries: ReadonlySet<SourceSummary>; readonly properties: readonly PropertySummary[] } {
    const summaries = new Set(start);
    const properties: PropertySummary[] = [];
    for (const summary of summaries) {
      const lookedUp = summary.lookups.flatMap((name) => this.#byName.get(name) ?? []);
      for (const reference of summary.references) summaries.add(this.#summarizer.of(reference));
      for (const property of entersObjects ? [...lookedUp, ...summary.properties] : lookedUp) {
        summaries.add(property.value);
        properties.push(property);
      }
    }
    return { summaries, properties };
  }

  /**
   * Returns the source properties that a property may come from: the declaration that the compiler
   * reports for it, or else all properties of the same name.
   */
  #originsOf(step: PathStep): readonly PropertySummary[] {
    const sameNameProperties = this.#byName.get(step.property.name) ?? [];
    const linked = sameNameProperties.filter(({ node }) => node === step.property.declared?.node);
    return linked.length > 0 ? linked : sameNameProperties;
  }
}

interface LimitsAndEnums {
  readonly limits: readonly string[];
  readonly enums: readonly EnumModel[];
}

function limitsAndEnumsOf(summaries: ReadonlySet<SourceSummary>, tagged: readonly PropertySummary[]): LimitsAndEnums {
  const tags = tagged.flatMap(({ tags }) => tags);
  return {
    limits: [...new Set([...[...summaries].flatMap(({ limits }) => limits), ...tags])],
    enums: [...summaries].flatMap(({ enums }) => enums),
  };
}

/** Lists a type and all of its nested parts, without descending into the fields of objects. */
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
