import {
  isDescribed,
  type LayoutField,
  type LayoutStruct,
  type LayoutType,
  type LayoutTypes,
  resolveReference,
} from './layout.ts';

/** A type, together with the table in which its references are looked up. */
export interface TypeInTable {
  readonly type: LayoutType;
  readonly types: LayoutTypes;
}

/**
 * An additional compatibility check for two versions of a union, each given as a list of its
 * members. Returns true if the versions conflict even though one accepts all values of the other.
 */
export type UnionConflict = (first: readonly TypeInTable[], second: readonly TypeInTable[]) => boolean;

/**
 * A structural subtype check for self-describing values. Returns whether the receiver's type
 * accepts every value of the sender's type without dropping a required property. The order of
 * properties does not matter, because these values carry their property names. Returns false if the
 * types are too large to compare.
 */
export function acceptsAll(receiver: TypeInTable, sender: TypeInTable, conflict?: UnionConflict): boolean {
  return new SubtypeCheck(receiver.types, sender.types, conflict).accepts(receiver.type, sender.type, 0);
}

class SubtypeCheck {
  readonly #receiverTypes: LayoutTypes;
  readonly #senderTypes: LayoutTypes;
  /**
   * The cached result for each pair of references. Types may contain themselves, so a pair is
   * assumed to be compatible while it is still being compared.
   */
  readonly #cachedResults = new Map<string, boolean>();
  readonly #conflict: UnionConflict | undefined;
  #steps = 0;

  constructor(receiverTypes: LayoutTypes, senderTypes: LayoutTypes, conflict: UnionConflict | undefined) {
    this.#conflict = conflict;
    this.#receiverTypes = receiverTypes;
    this.#senderTypes = senderTypes;
  }

  accepts(receiver: LayoutType, sender: LayoutType, depth: number): boolean {
    if (++this.#steps > MAX_SUBTYPE_STEPS || depth > MAX_SUBTYPE_DEPTH) return false;
    if (receiver.kind !== 'reference' || sender.kind !== 'reference')
      return this.#acceptsResolved(receiver, sender, depth);
    const key = JSON.stringify([receiver.name, sender.name]);
    if (!this.#cachedResults.has(key))
      this.#cachedResults.set(key, true).set(key, this.#acceptsResolved(receiver, sender, depth));
    return this.#cachedResults.get(key) as boolean;
  }

  #acceptsResolved(receiver: LayoutType, sender: LayoutType, depth: number): boolean {
    const accepted = resolveReference(receiver, this.#receiverTypes);
    const sent = resolveReference(sender, this.#senderTypes);
    if (accepted === undefined || sent === undefined) return false;
    const sentMembers = unionMembers(sent);
    if (
      isDescribed(sent) &&
      this.#conflict?.(allMembers(accepted, this.#receiverTypes), allMembers(sent, this.#senderTypes))
    )
      return false;
    if (sentMembers !== undefined) return sentMembers.every((member) => this.accepts(receiver, member, depth + 1));
    const members = unionMembers(accepted);
    if (members === undefined) return this.#acceptsNonUnion(accepted, sent, depth + 1);
    const match = members.find((member) => this.accepts(member, sender, depth + 1));
    return match !== undefined && (sent.kind !== 'struct' || !this.#refusesOptional(members, match, sent, depth + 1));
  }

  /**
   * Whether the receiver's union would reject a value because of an optional property of `sent`.
   * That happens if the member `match` would drop the property, while another member that also fits
   * the value declares the property with an incompatible type.
   */
  #refusesOptional(members: readonly LayoutType[], match: LayoutType, sent: LayoutStruct, depth: number): boolean {
    const fieldsOf = (type: LayoutType): ObjectParts['fields'] | undefined => {
      const fields = objectParts(resolveReference(type, this.#receiverTypes) ?? type)?.fields;
      this.#steps += 1 + (fields?.size ?? 0);
      return fields;
    };
    const keptFields = fieldsOf(match);
    const required = sent.fields.filter(({ optional }) => !optional);
    return sent.fields.some((field) => {
      if (!field.optional || field.isReserved || keptFields?.has(field.name) !== false) return false;
      if (this.#steps > MAX_SUBTYPE_STEPS) return true;
      const acceptsFields = (member: LayoutType, fields: readonly LayoutField[]): boolean =>
        this.accepts(member, { ...sent, fields }, depth);
      const intendedMembers = members.filter(
        (member) => acceptsFields(member, required) && fieldsOf(member)?.has(field.name),
      );
      return (
        intendedMembers.length > 0 && !intendedMembers.some((member) => acceptsFields(member, [...required, field]))
      );
    });
  }

  #acceptsNonUnion(accepted: LayoutType, sent: LayoutType, depth: number): boolean {
    if (accepted.kind === 'scalar') {
      const name = sent.kind === 'literals' ? typeof sent.values[0] : sent.kind === 'scalar' ? sent.name : '';
      return (
        name === accepted.name ||
        WIDENING.some((names) => names.includes(name) && names.indexOf(name) < names.indexOf(accepted.name))
      );
    }
    if (accepted.kind === 'literals') return sent.kind === 'literals' && accepted.values[0] === sent.values[0];
    const [acceptedObject, sentObject] = [objectParts(accepted), objectParts(sent)];
    if (acceptedObject !== undefined && sentObject !== undefined)
      return this.#acceptsObject(acceptedObject, sentObject, depth);
    if (accepted.kind !== 'composite' || sent.kind !== 'composite' || accepted.name !== sent.name) return false;
    return (
      accepted.parts.length === sent.parts.length &&
      accepted.parts.every((part, i) => this.accepts(part, sent.parts[i] as LayoutType, depth))
    );
  }

  #acceptsObject(accepted: ObjectParts, sent: ObjectParts, depth: number): boolean {
    this.#steps += accepted.fields.size + sent.fields.size;
    for (const { name, type, optional } of accepted.fields.values()) {
      const field = sent.fields.get(name);
      if (!optional && field?.optional !== false) return false;
      const sentType = field?.type ?? sent.rest;
      if (sentType !== undefined && !this.accepts(type, sentType, depth)) return false;
    }
    const { rest } = accepted;
    const others = [...sent.fields.values()].filter(({ name }) => !accepted.fields.has(name));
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

/** Returns the members of a union of any kind, or `undefined` if the type is not a union. */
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

/**
 * Returns the members of a union, with nested unions flattened. For any other type, returns a list
 * with just that type.
 */
function allMembers(type: LayoutType, types: LayoutTypes): readonly TypeInTable[] {
  return (
    unionMembers(resolveReference(type, types) ?? type)?.flatMap((member) => allMembers(member, types)) ?? [
      { type, types },
    ]
  );
}

interface ObjectParts {
  readonly fields: ReadonlyMap<string, LayoutField>;
  /**
   * The type of the properties that are not in `fields`, or undefined if the object has no index
   * signature.
   */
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

/** Chains of scalar types, in which each type accepts all values of the types before it. */
const WIDENING: readonly (readonly string[])[] = [
  ['int8', 'int16', 'int32', 'float32', 'number', 'json'],
  ['uint8', 'uint16', 'uint32', 'float32', 'number', 'json'],
  ['int64', 'bigint'],
  ['uint64', 'bigint'],
  ['string', 'json'],
  ['boolean', 'json'],
];

/**
 * Limits on the work and the recursion depth, so that a layout from a peer can neither keep this
 * process busy nor overflow its stack.
 */
const MAX_SUBTYPE_STEPS = 200_000;
const MAX_SUBTYPE_DEPTH = 500;
