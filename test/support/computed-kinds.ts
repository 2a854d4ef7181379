/** Kinds of computed type: each with a value that it has, and values that it must refuse. */
export const KINDS = {
  Mapped: ["{ [K in 'b' | 'a']: K }", { a: 'a', b: 'b' }, { a: 'b', b: 'b' }],
  Conditional: ['string[] extends (infer T)[] ? T | null : never', null, 5],
  Returned: ['Awaited<ReturnType<typeof load>>', [{ at: new Date(5), id: 1n }], [{ at: 'today', id: 1n }]],
  Tuple: ['Parameters<(a: string, b?: boolean, ...c: number[]) => void>', ['a', true, 1, 2], [], ['a', 1]],
  Literals: ["Same<'é😀' | -1 | 2n | true>", 2n, false, 1],
  // biome-ignore lint/suspicious/noTemplateCurlyInString: a template literal type
  Template: ['Same<`id.${number}`>', 'id.5', 'idx5'],
  Collections: [
    'Same<Map<number, Set<Float32Array>>>',
    new Map([[1, new Set([Float32Array.of(1)])]]),
    new Map([['a', new Set()]]),
  ],
  Dictionary: ['Same<Record<string & { brand: 1 }, number | undefined>>', { a: 1 }, { a: 'a' }],
  Open: ['Same<{ a: number; [key: string]: number | string }>', { a: 1, b: 'b' }, { a: 'a' }],
  Branded: ['Same<{ a: string } & { [brand]: true }>', { a: 'a' }, {}],
  Extracted: ["Extract<Event, { kind: 'b' }>", { kind: 'b', text: 'b' }, { kind: 'a' }],
  Narrowed: ["Same<Event & { kind: 'b' }>", { kind: 'b', text: 'b' }, {}],
  Keys: ['keyof Same<{ 200: string; a: string }>', 200, '200'],
  Limited: [
    'Deep<Account>',
    { age: 5, friends: [{ code: 'abc' }] },
    { age: 1.5 },
    { friends: [{ code: 'abcd' }] },
    { friends: [{}, {}, {}] },
  ],
  Entity: ["Pick<Row, 'id'>", { id: 1 }, { id: 1.5 }],
  Extended: ['Wider', { city: 'a', zip: 'b', floor: 1 }, { city: 'a', zip: 'b', floor: 1.5 }, { floor: 1 }],
  Generic: ['Page<z.infer<typeof Address>>', { items: [{ city: 'a', zip: 'b' }], total: 1 }, { items: [], total: 1.5 }],
  Tagged: ['z.infer<typeof Address>', { city: 'a', zip: 'b' }, { city: 'a', zip: 'abcdef' }],
  Input: ['z.input<typeof Query>', {}, { limit: 'a' }],
  Output: ['z.output<typeof Query>', { limit: 1, level: 1 }, {}, { limit: 1, level: 2 }],
  AnyJson: ['z.infer<typeof Document>', { body: { a: [1, null, { b: 'b' }] } }, { body: { a: [new Date()] } }],
  Recursive: ['z.infer<typeof Folder>', { name: 'a', children: [{ name: 'b' }] }, { name: 'a', children: [{}] }],
  Expression: ['Frozen<Term>', { op: 'not', of: { op: 'is', value: true } }, { op: 'not', of: { op: 'or' } }],
  Overlapping: ['Frozen<{ a: string } | { a: string; b: number } | string[]>', { a: 'a', b: 1 }, { b: 1 }],
  Valibot: ['v.InferOutput<typeof Login>', { name: 'a', roles: ['x'] }, { name: 'a', roles: ['z'] }],
};

export const KINDS_MODEL = `// Positions count UTF-16 units: 😀 é
import type { int32 } from 'rpcnet';
import * as v from 'valibot';
import { z } from 'zod';
type Same<T> = [T] extends [unknown] ? T : never;
type Deep<T> = T extends (infer U)[] ? Deep<U>[] : T extends object ? { [K in keyof T]?: Deep<T[K]> } : T;
type Frozen<T> = { readonly [K in keyof T]: Frozen<T[K]> };
type Event = { kind: 'a' } | { kind: 'b'; text: string };
type Term = { op: 'not'; of: Term } | { op: 'is'; value: boolean };
declare const brand: unique symbol;
/** @maxLength 3 */
type Code = string;
interface Account {
  age: int32;
  code: Code;
  /** @maxLength 2 */
  friends: Account[];
}
interface Page<T> { items: T[]; total: int32 }
interface Wider extends z.infer<typeof Address> { floor: int32 }
class Row { id!: int32; save() {} }
enum Level { Low, High }
async function load() { return [{ id: BigInt(1), at: new Date() }]; }
const Address = z.object({
  /**
   * The postal code.
   * @maxLength 5
   */
  zip: z.string(),
  city: z.string(),
});
const Query = z.object({ limit: z.number().default(10), level: z.enum(Level).optional() });
const Document = z.object({ body: z.json() });
const Folder = z.object({ name: z.string(), get children() { return z.array(Folder).optional(); } });
const Login = v.object({ name: v.string(), roles: v.array(v.picklist(['y', 'x'])) });
${Object.entries(KINDS)
  .map(([name, [type]]) => `export type ${name} = ${type};`)
  .join('\n')}
`;
