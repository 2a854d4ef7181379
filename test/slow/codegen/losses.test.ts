import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { generate } from '../../../src/codegen.ts';
import { writeIn } from '../../support/generator-project.ts';
import { deliver, modelProject } from '../../support/model-project.ts';

const TABLE = `import type { int32 } from 'rpcnet';
  type Same<T> = [T] extends [unknown] ? T : never;
  type Select<T> = { [K in keyof T]: T[K] extends { of: infer U } ? U : T[K] };
  interface Table { name: string; /** @maxLength 3 */ code: { of: string } }
  type Row = Select<Table>;`;
const CODE = '{ /** @maxLength 3 */ code: string }';

/** Generates a service with these methods, and returns the errors and warnings. */
async function problemsOf(model, methods = 'save(value: A): Promise<void>') {
  const project = modelProject();
  const options = project.write(model);
  const definition = `import type { Service, Stream } from 'rpcnet'; import type { A } from './model.js';
    export interface ShopService extends Service { ${methods} }`;
  writeIn(project.cwd, 'src/shop.rpc.ts', definition);
  const { diagnostics, warnings } = await generate(options);
  return [...diagnostics, ...warnings];
}

describe('a constraint that a computed type loses', () => {
  for (const type of ['Partial<Row>', '{ name: string } & Row', `{ code: string } & Row`, "Row['code']", 'Row[]'])
    it(`is refused in a request of the type ${type}`, async () => {
      const [{ message, severity }] = await problemsOf(`${TABLE} export type A = ${type};`);
      assert.match(message, /'Row\.code' would not be checked for '@maxLength'/u);
      assert.equal(severity, undefined);
    });

  for (const parameters of ['items: Stream<A>', 'first: A, items: Stream<string>'])
    it(`is refused in the parameters (${parameters})`, async () => {
      const problems = await problemsOf(`${TABLE} export type A = Row;`, `save(${parameters}): Promise<void>`);
      assert.equal(problems.length, 1);
    });

  it('is refused in an interface that overrides the property without the tag', async () => {
    const [{ message }] = await problemsOf(`${TABLE} export interface A extends Row { code: string }`);
    assert.equal(message, "property 'code' loses the '@maxLength' of its base");
  });

  it('is not reported in a response', async () => {
    const model = `${TABLE} export interface A { row: Row; code: Row['code']; ids: Same<int32[]> }`;
    assert.deepEqual(await problemsOf(model, 'find(id: string): Promise<A>'), []);
  });

  it('has a hint that leads to a checked property, also around other derived types', async () => {
    const [{ hint }] = await problemsOf(`${TABLE} export type A = Row;`);
    assert.match(hint, /Omit<…, 'code'> & \{ 'code': … \}$/u);
    const built = await modelProject().build(`${TABLE}
      export type A = Omit<Row, 'code'> & ${CODE};
      export type B = Omit<Partial<Row>, 'code'> & ${CODE};
      export type C = Omit<Row & { more?: string }, 'code'> & ${CODE};
      export interface D extends Row ${CODE}`);
    for (const name of ['A', 'B', 'C', 'D']) {
      assert.deepEqual(await deliver(built, [name, { name: 'a', code: 'abc' }]), { name: 'a', code: 'abc' });
      await assert.rejects(deliver(built, [name, { name: 'a', code: 'abcd' }]), { code: 'INVALID_ARGUMENT' });
    }
  });

  it('ends when a property that only shares its name is declared again without it', async () => {
    const model = `${TABLE} type Label = { [K in 'code']: Table['name'] };`;
    assert.equal((await problemsOf(`${model} export type A = Label;`)).length, 1);
    const mended = `${model} export type A = Omit<Label, 'code'> & { 'code': string };`;
    assert.deepEqual(await problemsOf(mended), []);
  });

  for (const [kind, type] of Object.entries({
    'a list': 'Same<Row[]>',
    'a union': 'Same<Row | { other: 1 }>',
    'an object with an index signature': 'Same<Row & { [key: string]: unknown }>',
    'a recursive type': 'Tree<Table>; type Tree<T> = { [K in keyof T | "next"]?: K extends "next" ? Tree<T> : string }',
  }))
    it(`has no hint to use Omit on ${kind}, where that would fail`, async () => {
      const [{ hint }] = await problemsOf(`${TABLE} export type A = ${type};`);
      assert.equal(hint, 'write the type out, with the constraints that it needs');
    });
});

describe("the computed type '{}'", () => {
  const MAPPER = `const toDto = (row: { meta: unknown }) => ({ id: 1, meta: row.meta ?? null });
    type Dto = ReturnType<typeof toDto>;`;

  for (const type of ['Dto', "Dto['meta']", 'ReturnType<typeof metaOf>'])
    it(`is refused in a response of the type ${type}`, async () => {
      const model = `${MAPPER} const metaOf = (meta: unknown) => meta ?? null; export type A = ${type};`;
      const [{ message, hint, severity }] = await problemsOf(model, 'find(): Promise<A>');
      assert.match(message, /has the type '\{\}', so none of its content would be sent/u);
      assert.match(hint, /with 'unknown' for any JSON value/u);
      assert.equal(severity, undefined);
    });

  it('has a hint that leads to a property whose content arrives', async () => {
    const built = await modelProject().build(`${MAPPER} export type A = Omit<Dto, 'meta'> & { 'meta': unknown };`);
    assert.deepEqual(await deliver(built, ['A', { id: 1, meta: { a: 1 } }]), { id: 1, meta: { a: 1 } });
  });

  it('is accepted where it loses nothing', async () => {
    const project = modelProject({ packages: { valibot: 'node_modules/valibot' } });
    const built = await project.build(`import * as v from 'valibot';
      const Block = v.object({ divider: v.object({}) });
      const choose = (condition: boolean) => ({ meta: condition ? { a: 1 } : {} });
      export type A = v.InferOutput<typeof Block>;
      export type B = ReturnType<typeof choose>;
      export type C = { id: number } & (1 extends 2 ? { more: string } : {});`);
    assert.deepEqual(await deliver(built, ['B', { meta: { a: 1 } }]), { meta: { a: 1 } });
  });
});

describe('an Omit of a type with an index signature', () => {
  const TYPES = `export interface User { id: number; passwordHash: string; [key: string]: unknown }
    export type PublicUser = Omit<User, 'passwordHash'>;
    export type PublicRecord = Omit<Record<string, string>, 'passwordHash'>;
    export type Overridden = Omit<User, 'id'> & { id: string };`;
  const files = { 'node_modules/db/package.json': '{}', 'node_modules/db/index.d.ts': TYPES, 'src/db.d.ts': TYPES };

  for (const module of ['db', './db.js']) {
    const imports = `import type { Overridden, PublicRecord, PublicUser } from '${module}';\n`;

    for (const type of ['PublicUser', 'PublicRecord'])
      it(`is refused at the user's line for ${type} of ${module}`, async () => {
        const [problem] = await modelProject({ files }).problems(`${imports}export type A = ${type}[];`);
        assert.match(problem, /^src\/model.ts:2: error: 'Omit' does not keep 'passwordHash' from being sent/u);
      });

    it(`is accepted from ${module} inside a Pick, or if the property is declared again`, async () => {
      const model = `${imports}export type A = Pick<PublicUser, 'id'>; export type B = Overridden;`;
      const built = await modelProject({ files }).build(model);
      assert.deepEqual(await deliver(built, ['A', { id: 1, passwordHash: 'x' }]), { id: 1 });
    });
  }
});
