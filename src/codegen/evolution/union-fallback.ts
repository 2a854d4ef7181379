import { type LayoutLiteral, type LayoutType, resolveReference } from '../../rpc/wire/type-layout/layout.ts';
import type { TypeInTable } from '../../rpc/wire/type-layout/subtypes.ts';

/**
 * Whether two versions of a union lose a property that both have. That happens if only one version
 * requires a property of a member: a value without it then matches a smaller member, and no
 * receiver can tell that from a new optional property of the smaller one.
 */
export function fallsBackToSmallerMember(first: readonly TypeInTable[], second: readonly TypeInTable[]): boolean {
  const [one, other] = [first.map(outlineOf), second.map(outlineOf)];
  return losesProperty(one, other) || losesProperty(other, one);
}

function losesProperty(sender: readonly Outline[], receiver: readonly Outline[]): boolean {
  return receiver.some((meant) => {
    // Members have no names. Twins require the same, so a member has changed if the sender has
    // fewer of its twins.
    const isTwin = (member: Outline): boolean => takes(meant, member) && takes(member, meant);
    const [own, others] = [receiver.filter(isTwin), sender.filter(isTwin)];
    const count = (twins: readonly Outline[], path: string): number => twins.filter((twin) => twin.has(path)).length;
    const paths = [...meant.keys()].filter((path) => count(others, path) < count(own, path));
    return paths.some((path) =>
      sender.some((sent) => sent.has(path) && isAlike(meant, sent) && drops(receiver, sent, path)),
    );
  });
}

/**
 * Whether a value of `sent` has the part at `path`, and matches only members without it. The
 * smallest such values are tried.
 */
function drops(receiver: readonly Outline[], sent: Outline, path: string): boolean {
  return receiver.some((smaller) => {
    if (smaller.has(path)) return false;
    const isNeeded = (at: string): boolean => `${path}\n`.startsWith(`${at}\n`) || smaller.get(at)?.isRequired === true;
    const value = new Map([...sent].map(([at, part]) => [at, isNeeded(at) ? { ...part, isRequired: true } : part]));
    return takes(smaller, value) && !receiver.some((member) => member.has(path) && takes(member, value));
  });
}

function takes(member: Outline, sent: Outline): boolean {
  const hasRequired = [...member].every(
    ([path, { parent, isRequired }]) => !isRequired || !sent.has(parent) || sent.get(path)?.isRequired,
  );
  return hasRequired && isAlike(member, sent);
}

/** Whether no required part has another type in one member than in the other. */
function isAlike(member: Outline, sent: Outline): boolean {
  return [...member].every(([path, { kind, literals }]) => {
    const other = sent.get(path);
    if (!other?.isRequired || kind === undefined || other.kind === undefined) return true;
    return kind === other.kind && (literals?.some((literal) => other.literals?.includes(literal) ?? true) ?? true);
  });
}

/** The parts of a union's member, by their paths. */
type Outline = ReadonlyMap<string, Part>;

interface Part {
  readonly parent: string;
  readonly isRequired: boolean;
  /** Undefined for types that are not compared, such as an inner union. */
  readonly kind: string | undefined;
  readonly literals: readonly LayoutLiteral[] | undefined;
}

function outlineOf({ type: member, types }: TypeInTable): Outline {
  const outline = new Map<string, Part>();
  const queue = [{ reference: member, path: '', parent: '', isRequired: true, depth: 0 }];
  for (const visit of queue) {
    const { reference, path, parent, isRequired, depth } = visit;
    const type = resolveReference(reference, types) ?? reference;
    outline.set(path, {
      parent,
      isRequired,
      kind: kindOf(type),
      literals: type.kind === 'literals' ? type.values : undefined,
    });
    if (depth === MAX_DEPTH) continue;
    if (type.kind === 'composite' && WRAPPERS.includes(type.name))
      queue.push({ ...visit, reference: type.parts[0] as LayoutType });
    for (const { name, type: inner, optional } of partsOf(type))
      queue.push({ reference: inner, path: `${path}\n${name}`, parent: path, isRequired: !optional, depth: depth + 1 });
  }
  return outline;
}

function kindOf(type: LayoutType): string | undefined {
  if (type.kind === 'literals' || (type.kind === 'scalar' && type.name !== 'json')) return 'scalar';
  if (type.kind === 'composite') return COLLECTIONS.find((name) => name === type.name);
  return type.kind === 'struct' ? type.kind : undefined;
}

function partsOf(
  type: LayoutType,
): readonly { readonly name: string; readonly type: LayoutType; readonly optional: boolean }[] {
  if (type.kind === 'struct') return type.fields.filter(({ isReserved }) => !isReserved);
  const parts = type.kind === 'composite' && COLLECTIONS.includes(type.name) ? type.parts : [];
  return parts.map((part, index) => ({ name: String(index), type: part, optional: false }));
}

const WRAPPERS = ['nullable', 'undefinable', 'open'];
const COLLECTIONS = ['list', 'set', 'map', 'record', 'tuple'];

/** Types may contain themselves. */
const MAX_DEPTH = 4;
