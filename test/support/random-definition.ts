// Draws a definition, edits of it, and values of its types. A definition is a tree of plain objects, in which named types may be shared.
import { seededRandom } from '../../src/testing/fake-clock.ts';

export class Draw {
  readonly #random;
  readonly #named = [];
  #count = 0;

  constructor(seed: number) {
    this.#random = seededRandom(seed);
  }

  below(limit: number) {
    return Math.floor(this.#random.next() * limit);
  }

  oneOf(items) {
    return items[this.below(items.length)];
  }

  name(prefix: string) {
    return `${prefix}${++this.#count}x`;
  }

  definition() {
    const definition = {
      kind: 'service',
      parts: ['a', 'b'].map((name) => ({ name, type: this.type(2, ['object', 'tagged', 'untagged']) })),
    };
    this.#named.length = 0;
    return definition;
  }

  type(depth: number, kinds = depth > 0 ? [...LEAVES, ...BRANCHES] : LEAVES) {
    const kind = this.oneOf(kinds);
    if (kind === 'shared') return this.oneOf(this.#named.filter((one) => one.depth <= depth)) ?? this.type(depth);
    if (kind === 'scalar') return { kind, text: this.oneOf(Object.keys(SCALARS)) };
    if (kind in WRAPPERS) return { kind, type: this.type(depth - 1) };
    if (kind === 'limited') return { kind, name: this.name('T'), max: 1 + this.below(3) };
    const type = { kind, depth, parts: [], name: kind === 'enum' || this.below(2) ? this.name('T') : undefined };
    for (let left = 2 + this.below(2); left > 0; left--) type.parts.push(this.part(type));
    if (type.name) this.#named.push(type);
    return type;
  }

  /** A new field, literal or member for a type. */
  part({ kind, depth = 1, parts }) {
    const name = this.name('n');
    if (kind === 'choice')
      return { name: this.oneOf(CHOICES.filter((text) => parts.every((part) => part.name !== text))) ?? 'string' };
    if (kind === 'literals' || kind === 'enum') return { name };
    if (kind === 'tagged')
      return { name, type: { kind: 'fields', depth, parts: [this.part({ kind: 'fields', depth })] } };
    return {
      name,
      type: this.type(depth - 1),
      optional: (kind === 'object' || kind === 'fields') && this.below(3) > 0,
    };
  }

  /** Returns a copy with one edit of these kinds. */
  edited(definition, kinds = EDIT_KINDS) {
    const copy = structuredClone(definition);
    const types = typesOf(copy);
    const lists = types.filter(({ parts }) => parts?.length > 0);
    const type = this.oneOf(lists);
    const index = this.below(type.parts.length);
    const [part, other] = [type.parts[index], this.oneOf(types)];
    const isTyped = part.type !== undefined && type.kind !== 'tagged';
    const edits = {
      add: () => type.parts.splice(this.below(type.parts.length + 1), 0, this.part(type)),
      move: () => type.parts.push(...type.parts.splice(index, 1)),
      remove: () => (type.parts.length > 1 || type.kind === 'fields') && type.parts.splice(index, 1),
      rename: () => type.kind !== 'choice' && Object.assign(part, { name: this.name('n') }),
      toggle: () =>
        (type.kind === 'object' || type.kind === 'fields') && Object.assign(part, { optional: !part.optional }),
      retype: () => isTyped && Object.assign(part, { type: this.type(1) }),
      reuse: () => isTyped && other.name && !typesOf(other).includes(type) && Object.assign(part, { type: other }),
      wrap: () =>
        isTyped && Object.assign(part, { type: { kind: this.oneOf(Object.keys(WRAPPERS)), type: part.type } }),
      name: () => type.kind !== 'service' && type.kind !== 'fields' && Object.assign(type, { name: this.name('T') }),
      resize: () =>
        Object.assign(
          other,
          other.kind === 'limited' ? { max: 1 + this.below(3) } : other.text === 'int8' && { text: 'int16' },
        ),
    };
    edits[this.oneOf(kinds)]();
    this.#named.length = 0;
    return copy;
  }

  /** A value that TypeScript accepts for the type. It may exceed a limit. */
  value(type) {
    const { kind, parts = [] } = type;
    const part = this.oneOf(parts);
    if (kind === 'scalar' || kind === 'choice') return SCALARS[type.text ?? part.name](this);
    if (kind === 'literals') return part.name;
    if (kind === 'enum') return parts.indexOf(part);
    if (kind === 'limited') return 'x'.repeat(this.below(type.max + 2));
    if (kind === 'list') return Array.from({ length: this.below(3) }, () => this.value(type.type));
    if (kind === 'record') return { key: this.value(type.type) };
    if (kind === 'nullable') return this.below(4) ? this.value(type.type) : null;
    if (kind === 'tagged') return { tag: part.name, ...this.value(part.type) };
    if (kind === 'untagged') return { owner: 'ada', ...(this.below(5) && { [part.name]: this.value(part.type) }) };
    return Object.fromEntries(
      parts.filter(({ optional }) => !optional || this.below(4)).map((one) => [one.name, this.value(one.type)]),
    );
  }
}

const LEAVES = ['scalar', 'literals', 'literals', 'enum', 'limited', 'choice', 'shared'];
const BRANCHES = ['object', 'object', 'tagged', 'untagged', 'list', 'record', 'nullable'];
const EDIT_KINDS = [
  'add',
  'add',
  'add',
  'add',
  'move',
  'move',
  'remove',
  'remove',
  'rename',
  'toggle',
  'retype',
  'reuse',
  'wrap',
  'name',
  'resize',
];
const CHOICES = ['string', 'int8', 'boolean', 'bigint'];
const SCALARS = {
  string: (draw) => draw.name('text'),
  int8: (draw) => draw.below(100),
  int16: (draw) => draw.below(300),
  boolean: (draw) => draw.below(2) === 0,
  bigint: (draw) => BigInt(draw.below(100)),
};
const WRAPPERS = {
  list: (text) => `(${text})[]`,
  record: (text) => `Record<string, ${text}>`,
  nullable: (text) => `(${text}) | null`,
};

/** The source of a definition. Each of its methods takes and returns one type. */
export function sourceOf(definition): string {
  const methods = definition.parts.map(({ name, type }) => `  ${name}(p: ${textOf(type)}): Promise<${textOf(type)}>;`);
  const named = typesOf(definition).filter(({ name }) => name);
  return [...named.map(declarationOf), 'export interface TestService extends Service {', ...methods, '}'].join('\n');
}

function typesOf(root) {
  const types = new Set([root]);
  for (const type of types) for (const holder of [type, ...(type.parts ?? [])]) if (holder.type) types.add(holder.type);
  return [...types];
}

function declarationOf(type) {
  if (type.kind === 'enum') return `export enum ${type.name} { ${type.parts.map(({ name }) => name).join(', ')} }`;
  if (type.kind === 'limited') return `/** @maxLength ${type.max} */\nexport type ${type.name} = string;`;
  return `export type ${type.name} = ${textOf({ ...type, name: undefined })};`;
}

function textOf({ kind, name, text, type, parts }) {
  if (name || text) return name ?? text;
  if (type) return WRAPPERS[kind](textOf(type));
  const field = (part) => `${part.name}${part.optional ? '?' : ''}: ${textOf(part.type)}`;
  if (kind === 'object') return `{ ${parts.map(field).join('; ')} }`;
  const member = {
    choice: (part) => part.name,
    literals: (part) => `'${part.name}'`,
    tagged: (part) => `{ tag: '${part.name}'; ${part.type.parts.map(field).join('; ')} }`,
    untagged: (part) => `{ owner: string; ${field(part)} }`,
  }[kind];
  return [...(kind === 'untagged' ? ['{ owner: string }'] : []), ...parts.map(member)].join(' | ');
}
