import {
  isDescribed,
  type LayoutField,
  type LayoutStruct,
  type LayoutType,
  type LayoutTypes,
  resolveReference,
} from './layout.ts';

/** A type, and what its references refer to. */
export interface TypeInTable {
  readonly type: LayoutType;
  readonly types: LayoutTypes;
}

/**
 * Whether two versions of a union, given as their members, do not fit although one accepts all
 * values of the other.
 */
export type UnionConflict = (first: readonly TypeInTable[], second: readonly TypeInTable[]) => boolean;

/**
 * Whether a receiver accepts every self-describing value that a sender can send, and keeps its
 * required properties. Such values name their properties, so no order counts. A pair of types that
 * is too large to compare is not accepted.
 */
export function acceptsAll(receiver: TypeInTable, sender: TypeInTable, conflict?: UnionConflict): boolean {
  return new SubtypeCheck(receiver.types, sender.types, conflict).accepts(receiver.type, sender.type, 0);
}

class SubtypeCheck {
  readonly #receiverTypes: LayoutTypes;
  readonly #senderTypes: LayoutTypes;
  /**
   * By pairs of references. A pair is assumed to fit while it is being compared: types may contain
   * themselves.
   */
  readonly #known = new Map<string, boolean>();
  readonly #conflict: UnionConflict | undefined;
  #steps = 0;

  constructor(receiverTypes: LayoutTypes, senderTypes: LayoutTypes, conflict: UnionConflict | undefined) {
    this.#conflict = conflict;
    this.#receiverTypes = receiverTypes;
    this.#senderTypes = senderTypes;
  }

  accepts(receiver: LayoutType, sender: LayoutType, depth: number): boolean {
    if (++this.#steps > MAX_SUBTYPE_STEPS || depth > MAX_SUBTYPE_DEPTH) return false;
    if (receiver.kind !== 'reference' || sender.kind !== 'reference') return this.#members(receiver, sender, depth);
    const key = JSON.stringify([receiver.name, sender.name]);
    if (!this.#known.has(key)) this.#known.set(key, true).set(key, this.#members(receiver, sender, depth));
    return this.#known.get(key) as boolean;
  }

  #members(receiver: LayoutType, sender: LayoutType, depth: number): boolean {
    const taken = resolveReference(receiver, this.#receiverTypes);
    const sent = resolveReference(sender, this.#senderTypes);
    if (taken === undefined || sent === undefined) return false;
    const sentMembers = unionMembers(sent);
    if (
      isDescribed(sent) &&
      this.#conflict?.(allMembers(taken, this.#receiverTypes), allMembers(sent, this.#senderTypes))
    )
      return false;
    if (sentMembers !== undefined) return sentMembers.every((member) => this.accepts(receiver, member, depth + 1));
    const members = unionMembers(taken);
    if (members === undefined) return this.#single(taken, sent, depth + 1);
    const match = members.find((member) => this.accepts(member, sender, depth + 1));
    return match !== undefined && (sent.kind !== 'struct' || !this.#refusesOptional(members, match, sent, depth + 1));
  }

  /**
   * Whether `match` would drop an optional property, which another member has with another type. A
   * union refuses such a value.
   */
  #refusesOptional(members: readonly LayoutType[], match: LayoutType, sent: LayoutStruct, depth: number): boolean {
    const fieldsOf = (type: LayoutType): ObjectParts['fields'] | undefined => {
      const fields = objectParts(resolveReference(type, this.#receiverTypes) ?? type)?.fields;
      this.#steps += 1 + (fields?.size ?? 0);
      return fields;
    };
    const kept = fieldsOf(match);
    const required = sent.fields.filter(({ optional }) => !optional);
    return sent.fields.some((field) => {
      if (!field.optional || field.isReserved || kept?.has(field.name) !== false) return false;
      if (this.#steps > MAX_SUBTYPE_STEPS) return true;
      const takes = (member: LayoutType, fields: readonly LayoutField[]): boolean =>
        this.accepts(member, { ...sent, fields }, depth);
      const meant = members.filter((member) => takes(member, required) && fieldsOf(member)?.has(field.name));
      return meant.length > 0 && !meant.some((member) => takes(member, [...required, field]));
    });
  }

  #single(taken: LayoutType, sent: LayoutType, depth: number): boolean {
    if (taken.kind === 'scalar') {
      const name = sent.kind === 'literals' ? typeof sent.values[0] : sent.kind === 'scalar' ? sent.name : '';
      return (
        name === taken.name ||
        WIDENING.some((names) => names.includes(name) && names.indexOf(name) < names.indexOf(taken.name))
      );
    }
    if (taken.kind === 'literals') return sent.kind === 'literals' && taken.values[0] === sent.values[0];
    const [takenObject, sentObject] = [objectParts(taken), objectParts(sent)];
    if (takenObject !== undefined && sentObject !== undefined) return this.#objects(takenObject, sentObject, depth);
    if (taken.kind !== 'composite' || sent.kind !== 'composite' || taken.name !== sent.name) return false;
    return (
      taken.parts.length === sent.parts.length &&
      taken.parts.every((part, i) => this.accepts(part, sent.parts[i] as LayoutType, depth))
    );
  }

  #objects(taken: ObjectParts, sent: ObjectParts, depth: number): boolean {
    this.#steps += taken.fields.size + sent.fields.size;
    for (const { name, type, optional } of taken.fields.values()) {
      const field = sent.fields.get(name);
      if (!optional && field?.optional !== false) return false;
      const sentType = field?.type ?? sent.rest;
      if (sentType !== undefined && !this.accepts(type, sentType, depth)) return false;
    }
    const { rest } = taken;
    const others = [...sent.fields.values()].filter(({ name }) => !taken.fields.has(name));
    if (rest === undefined) return sent.rest === undefined && others.every(({ optional }) => optional);
    const isJson = rest.kind === 'scalar' && rest.name === 'json';
    return (
      isJson ||
      [...others.map(({ type }) => type), ...(sent.rest ? [sent.rest] : [])].every((type) =>
        this.accepts(rest, type, depth),
      )
    );
  }
}

/** The members of any kind of union; `undefined` for other types. */
function unionMembers(type: LayoutType): readonly LayoutType[] | undefined {
  if (type.kind === 'literals')
    return type.values.length === 1 ? undefined : type.values.map((value) => ({ ...type, values: [value] }));
  if (type.kind === 'union') {
    return type.variants.map(({ tag, fields }) => ({
      kind: 'struct',
      fields: [
        { name: type.discriminant, type: { kind: 'literals', values: [tag] }, optional: false, isReserved: false },
        ...fields,
      ],
    }));
  }
  if (type.kind !== 'composite') return undefined;
  if (type.name === 'choice' || type.name === 'anyOf') return type.parts;
  const absent = type.name === 'nullable' ? 'null' : type.name === 'undefinable' ? 'undefined' : undefined;
  return absent === undefined ? undefined : [...type.parts, { kind: 'scalar', name: absent }];
}

/** The members of a union and of the unions among them; any other type is its own only member. */
function allMembers(type: LayoutType, types: LayoutTypes): readonly TypeInTable[] {
  return (
    unionMembers(resolveReference(type, types) ?? type)?.flatMap((member) => allMembers(member, types)) ?? [
      { type, types },
    ]
  );
}

interface ObjectParts {
  readonly fields: ReadonlyMap<string, LayoutField>;
  /** The type of all other properties. */
  readonly rest: LayoutType | undefined;
}

function objectParts(type: LayoutType): ObjectParts | undefined {
  const [known, rest] = type.kind === 'composite' && type.name === 'open' ? type.parts : [type];
  if (known?.kind === 'composite' && known.name === 'record') return { fields: new Map(), rest: known.parts[0] };
  if (known?.kind !== 'struct') return undefined;
  return {
    fields: new Map(known.fields.filter(({ isReserved }) => !isReserved).map((field) => [field.name, field])),
    rest,
  };
}

/** Each holds all values of those before it. */
const WIDENING: readonly (readonly string[])[] = [
  ['int8', 'int16', 'int32', 'float32', 'number', 'json'],
  ['uint8', 'uint16', 'uint32', 'float32', 'number', 'json'],
  ['int64', 'bigint'],
  ['uint64', 'bigint'],
  ['string', 'json'],
  ['boolean', 'json'],
];

/** A peer's description must neither keep this process busy nor overflow its stack. */
const MAX_SUBTYPE_STEPS = 200_000;
const MAX_SUBTYPE_DEPTH = 500;
