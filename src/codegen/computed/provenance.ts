import { findOrAdd } from '../../base/util/lists.ts';
import { type EnumModel, partsOf, type TypeModel } from '../model/model.ts';
import { docCommentBefore } from '../sources/doc-comments.ts';
import type { PropertySummary, Source, SourceSummarizer, SourceSummary } from './source-summary.ts';
import { type PropertyNode, presentPart, type TypeNode } from './type-graph.ts';

/**
 * One step of a property path in a computed type, such as `price` in `Product.price`. `siblings`
 * holds the names of all properties of the same object.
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
  readonly #rootSummary: SourceSummary;
  readonly #summarizer: SourceSummarizer;
  readonly #replacements: ReadonlySet<string>;
  readonly #propertiesByName = new Map<string, PropertySummary[]>();
  /** The limits and enums of all sources together, computed when they are first needed. */
  #allLimitsAndEnums: LimitsAndEnums | undefined;

  constructor(source: Source, summarizer: SourceSummarizer) {
    this.#summarizer = summarizer;
    this.#rootSummary = summarizer.of(source);
    const summaries = new Set([this.#rootSummary]);
    for (const { references, properties } of summaries) {
      for (const reference of references) summaries.add(summarizer.of(reference));
      for (const property of properties) {
        summaries.add(property.value);
        findOrAdd(this.#propertiesByName, property.name, () => []).push(property);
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
    const matchingOrigin =
      origins.length === 1
        ? origins[0]
        : origins.find(({ siblings }) => siblings.every((name) => step.siblings.has(name)));
    if (matchingOrigin === undefined) return [];
    return docCommentBefore(matchingOrigin.value.scope.file, matchingOrigin.node.start).lines;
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
    const parts = flattenType(type);
    const keptLimitTags = parts.flatMap((part) =>
      part.kind === 'limited' ? Object.keys(part.limits).map((name) => `@${name}`) : [],
    );
    const numberLiterals = parts.flatMap((part) =>
      part.kind === 'literals' ? part.values.filter((value) => typeof value === 'number') : [],
    );
    return {
      lost: limits.filter(
        (limit) => !keptLimitTags.includes(limit) && parts.some((part) => limitAppliesTo(limit, part)),
      ),
      enums: numberLiterals.length === 0 ? [] : this.#enumsOf(numberLiterals, enums),
    };
  }

  /**
   * Whether a mapped type in the sources may have replaced a property's type with this scalar type.
   * For example, `{ [K in keyof T]: string }` makes every property a `string`. A property that was
   * declared as `string` then looks unchanged, but its declared limits may no longer apply.
   */
  mayReplace(node: TypeNode): boolean {
    const presentNode = presentPart(node);
    const itemNode = presentNode.kind === 'list' ? presentNode.parts[0] : presentNode;
    return (
      itemNode?.kind === 'scalar' && itemNode.type.kind === 'scalar' && this.#replacements.has(itemNode.type.scalar)
    );
  }

  /**
   * Returns the enums among `candidates` that these numbers come from. Enums that contain all the
   * numbers are preferred. A candidate that has only some of them may be an accidental match, such
   * as a default value or the options object `{ length: 2 }`.
   */
  #enumsOf(numbers: readonly number[], candidates: readonly EnumModel[]): readonly EnumModel[] {
    const valuesOf = ({ members }: EnumModel): readonly number[] => [...members.values()];
    const coversAllNumbers = (values: readonly number[]): boolean => numbers.every((one) => values.includes(one));
    const coveringEnums = candidates.filter((model) => coversAllNumbers(valuesOf(model)));
    if (coveringEnums.length > 0) return coveringEnums;
    const containedEnums = candidates.filter((model) => valuesOf(model).every((one) => numbers.includes(one)));
    if (coversAllNumbers(containedEnums.flatMap(valuesOf))) return containedEnums;
    return containedEnums.filter(
      ({ members }) =>
        members.size > 1 && ![...this.summaries].some(({ lookups }) => lookups.some((name) => members.has(name))),
    );
  }

  #limitsAndEnumsAt(path: readonly PathStep[], type: TypeModel): LimitsAndEnums {
    this.#allLimitsAndEnums ??= limitsAndEnumsOf(this.summaries, [...this.#propertiesByName.values()].flat());
    if (this.#allLimitsAndEnums.limits.length + this.#allLimitsAndEnums.enums.length === 0)
      return this.#allLimitsAndEnums;
    const origins = path.map((step) => this.#originsOf(step));
    const ownOrigins = origins.at(-1) ?? [];
    const hasNoShapes = flattenType(type).every(({ kind }) => kind !== 'shape');
    // The value contains no objects, and no source property has its name, perhaps because it was
    // renamed. It may then come from any source, so the limits and enums of all sources are
    // returned.
    if (hasNoShapes && ownOrigins.length === 0) return this.#allLimitsAndEnums;
    const enclosingSources = this.#followReferences(
      [this.#rootSummary, ...origins.flat().map(({ value }) => value)],
      false,
    );
    // A property may be declared with an object type, although its computed type contains no
    // objects. The value was then extracted from that object, so the object's properties count as
    // sources too.
    const unwrappedSummaries = ownOrigins
      .filter(({ node }) => hasNoShapes && node.type === 'TSPropertySignature')
      .map(({ value }) => value);
    const nestedSources = this.#followReferences(unwrappedSummaries, true);
    return limitsAndEnumsOf(new Set([...enclosingSources.summaries, ...nestedSources.summaries]), [
      ...ownOrigins,
      ...enclosingSources.properties,
      ...nestedSources.properties,
    ]);
  }

  /**
   * Collects the summaries that are reachable from `start` through references and property lookups.
   * If `entersObjects` is set, it also descends into all of their properties.
   */
  #followReferences(
    start: readonly SourceSummary[],
    entersObjects: boolean,
  ): { readonly summaries: ReadonlySet<SourceSummary>; readonly properties: readonly PropertySummary[] } {
    const summaries = new Set(start);
    const properties: PropertySummary[] = [];
    for (const summary of summaries) {
      const lookedUpProperties = summary.lookups.flatMap((name) => this.#propertiesByName.get(name) ?? []);
      for (const reference of summary.references) summaries.add(this.#summarizer.of(reference));
      for (const property of entersObjects ? [...lookedUpProperties, ...summary.properties] : lookedUpProperties) {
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
    const sameNameProperties = this.#propertiesByName.get(step.property.name) ?? [];
    const linkedProperties = sameNameProperties.filter(({ node }) => node === step.property.declared?.node);
    return linkedProperties.length > 0 ? linkedProperties : sameNameProperties;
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
function flattenType(type: TypeModel): readonly TypeModel[] {
  const members = type.kind === 'shape' && type.shape.isMixed === true ? type.shape.expression?.parts : undefined;
  return [type, ...(members ?? partsOf(type)).flatMap(flattenType)];
}

function limitAppliesTo(limit: string, type: TypeModel): boolean {
  const kind = type.kind === 'scalar' ? type.scalar : type.kind;
  if (limit === '@pattern') return kind === 'string';
  if (limit.endsWith('Length')) return /^(?:string|bytes|list|set|map|record|\w+Array)$/u.test(kind);
  return limit.startsWith('@')
    ? kind === 'number' || kind === 'bigint'
    : kind === (limit.endsWith('64') ? 'bigint' : 'number');
}
