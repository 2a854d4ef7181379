import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { pathToFileURL } from 'node:url';
import fc from 'fast-check';
import type { MethodDescriptor } from '../../../src/codecs/layout/method.ts';
import { generate } from '../../../src/codegen.ts';
import { HttpGateway } from '../../../src/http.ts';
import type { ServiceRegistration } from '../../../src/index.ts';
import { compile, compiledProject, TYPESCRIPT_6, TYPESCRIPT_7 } from '../../support/compiled-project.ts';
import { generatorProject, writeIn } from '../../support/generator-project.ts';
import { misfitOf } from '../../support/json-schema.ts';
import '../../support/seed.ts';
import { startPair } from '../../support/test-pair.ts';

const PACKAGE = `
import * as Shared from './shared.js';
export declare const VERSION = "2.0";
export declare enum Level { Low, High = 5, Higher }
export declare const Sizes: readonly ["s", "m"];
/** @minimum 0 @pattern [ @timeout never */
interface Hidden { level: Level; id: Shared.Id }
export interface Chat { version: typeof VERSION; choices: Chat.Choice[]; hidden: Hidden }
export declare namespace Chat {
  interface Choice { usage: Choice.Usage; error?: Error }
  namespace Choice { interface Usage { tokens: number } }
  interface Choice { usage: Choice.Usage; index: number }
  interface Error { code: number }
}
export interface Options { url: string; retries?: number; signal: AbortSignal; fetch(): void }
export interface Base { kind: Figure['kind']; box?: [number, number] | [number, number, number] }
export interface Dot extends Base { kind: 'dot' }
export interface Group<M extends Figure = Figure> extends Base { kind: 'group'; members: M[] }
export type Figure = Dot | Group;
export interface components { headers: never; schemas: { Node: { name: string; next?: components['schemas']['Node'] | null } } }
export default interface Main { 200: string; none: Record<string, never> }
export {};
`;

const OWN = `
declare const brand: unique symbol;
export type Brand<T, TName> = T & { readonly [brand]: TName };
export type UserId = Brand<string, 'user'>;
export enum Role { Admin = 'admin', User = 'user' }
export enum Flags { Read = 1 << 0, Write = 1 << 1, All = Read | Write }
export const Color = { Red: 'red', Green: 'green' } as const;
export const TONES = ['warm', 'cold'] as const satisfies readonly string[];
export const commands = { start: () => 1, stop: () => 2 };
export type Tree = string | number | null | Tree[] | { [key: string]: Tree };
export interface Open { id: string; at?: Date; [key: string]: unknown }
export interface Counts extends Record<string, number> { total: number }
export type Content = { text: string } | { blob: Uint8Array; parts?: Set<bigint> } | { text: string; score: number };
export type Change = { role: Role.Admin; by: UserId } | { role: Role.User; note?: string };
export interface Issue { state: 'open' | 'closed'; closedAt: string | null; owner: { name: string } }
export interface Limited {
  /** @maxLength 2 */
  input: Word[] | number[];
}
/** @maxLength 3 */
export type Word = string;
export enum Access { Own = Flags.All, Low = 2 ** 3, High = Access.Low << 1, Named = Role.Admin }
export const MORE_TONES = [...TONES, 'dry'] as const;
export const Frozen = Object.freeze({ On: 'on', Off: 'off' });
export interface Statuses { 200: string; '404': string }
export type Nested = number | NestedList;
export interface NestedList extends Array<Nested> {}
export type Post = { subtype: undefined; deleted?: void; text: string } | { subtype: 'bot'; bot: number };
`;

/** A package that declares its module in several files. */
const BILLING = {
  'package.json': JSON.stringify({ name: 'billing', types: 'index.d.ts' }),
  'index.d.ts': `///<reference path='./invoice.d.ts' />
declare module 'billing' {
  export namespace Billing { interface Line { cents: number } interface Split { a: 1 } }
  export class Billing {}
  export default Billing;
}`,
  'invoice.d.ts': `declare module 'billing' {
  namespace Billing { interface Invoice { lines: Line[]; total: Billing.Line } interface Split { b: 1 } }
}`,
};

const text = fc.string({ maxLength: 3 });
const number = fc.integer({ min: -9, max: 9 });
const record = <T extends object>(
  model: { [K in keyof T]: fc.Arbitrary<T[K]> },
  optional: readonly string[] = [],
): fc.Arbitrary<unknown> =>
  fc.record(model, {
    requiredKeys: Object.keys(model).filter((key) => !optional.includes(key)) as never[],
    noNullPrototype: true,
  });
const dictionary = <T>(values: fc.Arbitrary<T>) =>
  fc.dictionary(fc.constantFrom('x', 'y', '__proto__'), values, { noNullPrototype: true });
const few = <T>(items: fc.Arbitrary<T>) => fc.array(items, { maxLength: 2 });
const json = fc.oneof(text, number, fc.constant(null), few(number), dictionary(text));
const { tree, figure, node } = fc.letrec((tie) => ({
  tree: fc.oneof({ maxDepth: 3 }, text, number, fc.constant(null), few(tie('tree')), dictionary(tie('tree'))),
  figure: fc.oneof(
    { maxDepth: 3 },
    record({ kind: fc.constant('dot'), box: fc.array(number, { minLength: 2, maxLength: 3 }) }, ['box']),
    record({ kind: fc.constant('group'), members: few(tie('figure')) }),
  ),
  node: record({ name: text, next: fc.oneof({ maxDepth: 3 }, fc.constant(null), tie('node')) }, ['next']),
}));
const chat = record({
  version: fc.constant('2.0'),
  choices: few(
    record({ usage: record({ tokens: number }), index: number, error: record({ code: number }) }, ['error']),
  ),
  hidden: record({ level: fc.constantFrom(0, 5, 6), id: text }),
});
const open = fc
  .tuple(record({ id: text, at: fc.date({ noInvalidDate: true }) }, ['at']), dictionary(json))
  .map(([known, rest]) => ({ ...(known as object), ...rest }));
const content = fc.oneof(
  record({ text }),
  record({ text, score: number }),
  record({ blob: fc.uint8Array(), parts: fc.uniqueArray(fc.bigInt()).map((items) => new Set(items)) }, ['parts']),
);
const floats = fc.float32Array({ maxLength: 5, noNaN: true }).map((array) => array.map((item) => item + 0));

/** A type, its values, a wrong value, and the path that the error names after `request.value`. */
const TYPES: readonly (readonly [type: string, values: fc.Arbitrary<unknown>, wrong: unknown, path: string])[] = [
  ['Chat', chat, { version: '2.0', choices: [], hidden: { level: 1, id: '' } }, '.hidden.level'],
  ['sdk.Chat.Choice.Usage', record({ tokens: number }), { tokens: '1' }, '.tokens'],
  ['Main', record({ 200: text, none: fc.constant({}) }), { 200: '', none: { a: 1 } }, '.none.a'],
  ["Omit<Options, 'signal' | 'fetch'>", record({ url: text, retries: number }, ['retries']), { url: 1 }, '.url'],
  ['Figure', figure, { kind: 'group', members: [{ kind: 'dot', box: [1, 'a'] }] }, '.members[0].box[1]'],
  ["components['schemas']['Node']", node, { name: '', next: { name: 1 } }, '.next.name'],
  ['(typeof Sizes)[number]', fc.constantFrom('s', 'm'), 'l', ''],
  ['UserId[]', few(text), [1], '[0]'],
  ["'a' | (string & {})", text, 1, ''],
  ['Role | Flags', fc.constantFrom('admin', 'user', 1, 2, 3), 4, ''],
  ['Partial<Record<Role, number>>', record({ admin: number, user: number }, ['admin', 'user']), { user: '' }, '.user'],
  ['(typeof Color)[keyof typeof Color]', fc.constantFrom('red', 'green'), 'Red', ''],
  [
    "Exclude<(typeof TONES)[number] | keyof typeof commands, 'stop'>",
    fc.constantFrom('warm', 'cold', 'start'),
    'stop',
    '',
  ],
  [['`user_$', '{number}`'].join(''), number.map((id) => `user_${id}`), 'user_x', ''],
  ['Tree', tree, { a: [1, { b: true }] }, '.a[1].b'],
  ['Open', open, { id: 1, more: 1 }, '.id'],
  ['Counts', record({ total: number, other: number }, ['other']), { total: 1, other: 'a' }, '.other'],
  ['Content[]', few(content), [{ text: 'a' }, { text: 1 }], '[1].text'],
  [
    'string | string[] | number[] | number[][]',
    fc.oneof(text, few(text), few(number), few(few(number))),
    [[1, 'a']],
    '[0][1]',
  ],
  ['Limited', record({ input: fc.oneof(few(text), few(number)) }), { input: ['a', 'long'] }, '.input[1]'],
  ['Change', record({ role: fc.constant('admin'), by: text }), { role: 'user', note: 1 }, '.note'],
  [
    "Issue & { state: 'closed'; closedAt: string; owner: { id: number } }",
    record({ state: fc.constant('closed'), closedAt: text, owner: record({ name: text, id: number }) }),
    { state: 'closed', closedAt: null, owner: { name: '', id: 1 } },
    '.closedAt',
  ],
  ['{ a: any; b: object }', record({ a: json, b: dictionary(json) }), [], ''],
  ['Float32Array | string', fc.oneof(floats, text), 1, ''],
  [
    '{ ids: BigInt64Array; samples: Int16Array }',
    record({ ids: fc.bigInt64Array(), samples: fc.int16Array() }),
    { ids: ['a'] },
    '.ids',
  ],
  [
    '{ vector: Float32Array } | { tokens: Uint16Array }',
    fc.oneof(record({ vector: floats }), record({ tokens: fc.uint16Array() })),
    1,
    '',
  ],
  ['Access', fc.constantFrom(3, 8, 16, 'admin'), 1, ''],
  ['(typeof MORE_TONES)[number]', fc.constantFrom('warm', 'cold', 'dry'), 'wet', ''],
  ['(typeof Frozen)[keyof typeof Frozen]', fc.constantFrom('on', 'off'), 'On', ''],
  ['keyof Statuses', fc.constantFrom(200, '404'), 404, ''],
  ['NestedList', few(fc.oneof(number, few(few(number)))), [[1, 'a']], '[0][1]'],
  ['Post', fc.oneof(record({ text }), record({ subtype: fc.constant('bot'), bot: number })), { text: 1 }, '.text'],
  [
    'Billing.Invoice',
    record({ lines: few(record({ cents: number })), total: record({ cents: number }) }),
    { lines: [{}] },
    '.lines[0].cents',
  ],
];

const DEFINITION = `
import type { Service, Stream } from 'rpcnet';
import type Main from 'sdk';
import type * as sdk from 'sdk';
import type { Chat, components, Figure, Options, Sizes } from 'sdk';
import type { Change, Color, Content, Counts, commands, Flags, Issue, Limited, Open, Role, TONES, Tree, UserId } from '@/own.js';
import type { Access, Frozen, MORE_TONES, NestedList, Post, Statuses } from '@/own.js';
import type Billing from 'billing';
import type { Part } from '#declared';
export enum Reason { Busy = 'busy', Gone = 'gone' }
export type Failure = { reason: Reason.Busy; by: UserId } | { reason: Reason.Gone };
export interface EchoService extends Service<Failure> {
  ${TYPES.map(([type], index) => `echo${index}(value: ${type}): Promise<${type}>;`).join('\n  ')}
  chat(items: Stream<Role | Part>): Stream<Tree>;
  watch(role?: Role, id?: UserId): Stream<Change | null>;
}`;

const PROGRAM = `
import { Role, type UserId } from './shared/own.js';
import { Reason } from './echo.rpc.js';
import { type EchoClient, echoError } from './generated/echo/index.js';
declare const client: EchoClient;
export const ids: UserId[] = await client.echo7([]);
client.watch(Role.Admin);
// @ts-expect-error A string is no member of the enum.
client.watch('admin');
// @ts-expect-error A string has no brand.
client.echo7(['a']);
export const reason: Reason.Busy = echoError.busy({ by: ids[0] as UserId }).details.reason;
`;

const cwd = compiledProject(
  {
    'package.json': JSON.stringify({ type: 'module', imports: { '#declared': './declared.js' } }),
    'node_modules/sdk/package.json': JSON.stringify({
      name: 'sdk',
      type: 'module',
      exports: { '.': { types: './dist/index.d.ts' } },
    }),
    'node_modules/sdk/dist/index.d.ts': PACKAGE,
    'node_modules/sdk/dist/shared.d.ts': "export type Id = string & { __brand: 'id' };",
    ...Object.fromEntries(Object.entries(BILLING).map(([name, content]) => [`node_modules/billing/${name}`, content])),
    'declared.d.ts': 'export interface Part { n: number }',
    'shared/own.ts': OWN,
    'echo.rpc.ts': DEFINITION,
    'program.ts': PROGRAM,
  },
  { isolatedDeclarations: false, erasableSyntaxOnly: false },
);
const tsconfig = JSON.parse(readFileSync(join(cwd, 'tsconfig.json'), 'utf8'));
tsconfig.compilerOptions.paths['@/*'] = ['./shared/*'];
writeIn(cwd, 'tsconfig.json', JSON.stringify(tsconfig));
const result = await generate({
  cwd,
  input: 'echo.rpc.ts',
  output: 'generated',
  importExtension: 'js',
  openapi: 'openapi.json',
});
assert.deepEqual([result.diagnostics, result.warnings], [[], []]);

const output = generatorProject({ 'package.json': '{ "type": "module" }' });
await generate({
  cwd,
  input: 'echo.rpc.ts',
  output,
  importExtension: 'ts',
  runtimeModule: new URL('../../../src/generated.ts', import.meta.url).href,
});
const { echoMethods, echoService } = (await import(pathToFileURL(join(output, 'echo/index.ts')).href)) as {
  readonly echoMethods: Readonly<Record<string, MethodDescriptor<unknown, unknown>>>;
  readonly echoService: (handler: object) => ServiceRegistration;
};
let received: unknown;
const echo = (value: unknown): unknown => {
  received = value;
  return value;
};
const service = echoService(Object.fromEntries(TYPES.map((_, index) => [`echo${index}`, echo])));
const { network, client } = await startPair(service.methods);
const gateway = new HttpGateway(service);
for (const index of TYPES.keys()) gateway.route(`/${index}`, echoMethods[`echo${index}`] as never);
const { paths, components } = JSON.parse(readFileSync(join(cwd, 'openapi.json'), 'utf8'));

describe('types that people already have', () => {
  for (const compiler of [TYPESCRIPT_7, TYPESCRIPT_6])
    it(`give code that compiles with ${compiler.name}, and keep their enums and brands`, () =>
      assert.deepEqual(compile(cwd, compiler), []));

  it('give the same code again with their lock file', async () => {
    const again = await generate({
      cwd,
      input: 'echo.rpc.ts',
      output: 'generated',
      importExtension: 'js',
      openapi: 'openapi.json',
    });
    assert.deepEqual(again.written, []);
  });

  const problemsOf = async (
    imported: string,
    type: string,
    files: Readonly<Record<string, string>>,
  ): Promise<string[]> => {
    const definition = `import type { Service } from 'rpcnet';
import type ${imported};
export interface OneService extends Service { m(): Promise<${type}> }`;
    const installed = Object.entries(files).map(([name, content]) => [`node_modules/billing/${name}`, content]);
    const project = generatorProject({ ...Object.fromEntries(installed), 'one.rpc.ts': definition });
    return (await generate({ cwd: project, input: 'one.rpc.ts' })).diagnostics.map(({ message }) => message);
  };

  it('are found in a package that only exports for require()', async () => {
    const manifest = JSON.stringify({ name: 'billing', exports: { '.': { require: { types: './main.d.ts' } } } });
    const files = { 'package.json': manifest, 'main.d.ts': 'export interface Line { cents: number }' };
    assert.deepEqual(await problemsOf("{ Line } from 'billing'", 'Line', files), []);
  });

  it('are refused if their properties are spread over several files', async () => {
    assert.deepEqual(await problemsOf("Billing from 'billing'", 'Billing.Split', BILLING), [
      "'Split' is declared in several files",
    ]);
  });

  it('are watched, unless they are installed', () =>
    assert.deepEqual(result.sources, ['declared.d.ts', 'echo.rpc.ts', 'shared/own.ts']));
});

for (const [index, [type, values, wrong, path]] of TYPES.entries()) {
  const call = (value: unknown) => network.run(client.unary(echoMethods[`echo${index}`] as never, { value }));
  const post = (value: unknown) =>
    gateway.fetch(
      new Request(`http://gateway/${index}`, {
        method: 'POST',
        body: jsonText({ value }),
        headers: { 'content-type': 'application/json' },
      }),
    );
  const { schema } = paths[`/echo/echo${index}`].post.responses[200].content['application/json'];

  describe(`a value of ${type}`, () => {
    it('comes back unchanged over RPC and HTTP, as the OpenAPI document describes it', async () => {
      const property = fc.asyncProperty(values, async (value) => {
        assert.deepEqual(await call(value), value);
        received = undefined;
        const body = await (await post(value)).json();
        assert.deepEqual(body, JSON.parse(jsonText(value)));
        assert.deepEqual(received, value);
        assert.equal(misfitOf(body, schema, components.schemas), undefined);
      });
      await fc.assert(property, { numRuns: 25 });
    });

    it('is refused with its path if it is wrong', async () => {
      const expected = `request.value${path}: expected`;
      await assert.rejects(
        call(wrong),
        (error: Error) => error.message.includes(expected) || assert.fail(error.message),
      );
      const response = await post(wrong);
      const { message } = (await response.json()) as { message: string };
      assert.equal(response.status, 400);
      // The gateway leaves limits to the codec of the server, which names only the innermost place.
      assert.ok(
        message.includes(
          /^Limited|user_/u.test(type) ? `${path.replace('.input', '') || 'value'}: expected` : expected,
        ),
        message,
      );
    });
  });
}

function jsonText(value: unknown): string {
  return JSON.stringify(value, (_, part) => {
    if (part instanceof Uint8Array) return Buffer.from(part).toString('base64');
    if (part instanceof Set || ArrayBuffer.isView(part)) return Array.from(part as Iterable<unknown>);
    return typeof part === 'bigint' || (typeof part === 'number' && !Number.isFinite(part)) ? String(part) : part;
  });
}
