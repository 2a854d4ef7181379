/**
 * Finds the properties that a schema declares, and which of them have a default. Standard Schema
 * does not show them, and JSON Schema does not show all transformations. So this reads the
 * descriptions that zod 3 and 4, valibot and arktype give to tools. It runs no check and no default.
 */
import { isRecord } from './containers.ts';

/** The declared properties of a schema, by label. */
export type DeclaredDefaults = ReadonlyMap<string, DeclaredProperty>;

/**
 * Several declarations can share a label, as in the members of a union. A flag is then set if it
 * holds for any of them.
 */
interface DeclaredProperty {
  readonly hasDefault: boolean;
  /** Whether a transformation gets the property's object, and so can delete the property. */
  readonly isDeletable: boolean;
}

/** Names a property in all versions of a schema. `parent` is the nearest declared property around it, or empty. */
export function labelOf(parent: string, name: string): string {
  return `${parent}.${name}`;
}

/** The result is empty for a schema of another library. */
export function declaredDefaults(schema: object): DeclaredDefaults {
  const found = new Map<string, DeclaredProperty>();
  const seen = new Map<unknown, Set<string>>();
  const queue: Visit[] = [{ node: schema, name: '', isTransformed: false }];
  for (const visit of queue) {
    const { node, property, isTransformed } = visit;
    const places = seen.get(node) ?? new Set<string>();
    const place = [isTransformed, property?.isDeletable, property?.label].join();
    if (places.has(place) || queue.length > MAX_VISITS) continue;
    seen.set(node, places.add(place));
    try {
      const description = describe(node as Description);
      if (property) {
        const known = found.get(property.label);
        found.set(property.label, {
          hasDefault: known?.hasDefault || suppliesValue(description),
          isDeletable: known?.isDeletable || property.isDeletable,
        });
      }
      queue.push(...innerVisits(description, { ...visit, isTransformed: isTransformed || transforms(description) }));
    } catch {
      // A lazy schema of valibot may need a value.
    }
  }
  return found;
}

/** A lazy schema may make new ones without end. */
const MAX_VISITS = 10_000;

type Description = Readonly<Record<string, unknown>>;

interface Visit {
  readonly node: unknown;
  /** The name of the nearest property that holds the node. */
  readonly name: string;
  readonly property?: { readonly label: string; readonly isDeletable: boolean };
  readonly isTransformed: boolean;
}

/** A schema of valibot, and each part of arktype's description, describes itself. */
function describe(node: Description): Description {
  const vendor = (node['~standard'] as Description | undefined)?.vendor;
  if (vendor === 'zod') return (node.def ?? node._def) as Description;
  if (vendor === 'arktype') return { value: node.json };
  return vendor === undefined || vendor === 'valibot' ? node : {};
}

function transforms({ out, effect, pipe, morphs }: Description): boolean {
  if (Array.isArray(pipe)) return pipe.some(({ kind, type }) => kind === 'transformation' && type !== 'readonly' && type !== 'brand');
  return out !== undefined || morphs !== undefined || (effect !== undefined && (effect as Description).type !== 'refinement');
}

/** A property's own transformation can act as its default. */
function suppliesValue(description: Description): boolean {
  const hasDefault = description.default !== undefined || ['defaultValue', 'catchValue', 'fallback'].some((key) => key in description);
  return hasDefault || transforms(description);
}

function innerVisits(description: Description, visit: Visit): readonly Visit[] {
  const { isTransformed } = visit;
  const properties = propertiesOf(description).map(([name, node]) => ({
    node,
    name,
    isTransformed,
    property: { label: labelOf(visit.name, name), isDeletable: isTransformed },
  }));
  // An asynchronous getter of valibot could reject without a value.
  const lazy = description.async === true ? undefined : resolved(description.getter);
  const parts = [...PARTS.map((key) => description[key]), lazy].flat().map((node) => ({ ...visit, node }));
  return [...properties, ...parts].filter(({ node }) => typeof node === 'object' && node !== null);
}

/** Where a description has its inner schemas. */
const PARTS = [
  'innerType element type schema in out left right options items rest catchall valueType', // zod
  'wrapped item value pipe', // valibot
  'morphs sequence prefix variadic optionals postfix index branches', // arktype
].flatMap((keys) => keys.split(' '));

function propertiesOf({ shape, entries, required = [], optional = [] }: Description): readonly (readonly [string, unknown])[] {
  const byName = resolved(shape) ?? entries;
  if (isRecord(byName)) return Object.entries(byName as Description);
  return [required, optional].flat().map((property) => [String((property as Description).key), property]);
}

function resolved(part: unknown): unknown {
  return typeof part === 'function' ? part() : part;
}
