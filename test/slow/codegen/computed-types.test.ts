import assert from 'node:assert/strict';
import { before, describe, it } from 'node:test';
import { generate } from '../../../src/codegen.ts';
import { KINDS, KINDS_MODEL } from '../../support/computed-kinds.ts';
import { writeIn } from '../../support/generator-project.ts';
import { deliver, modelProject } from '../../support/model-project.ts';

const SAME = 'type Same<T> = [T] extends [unknown] ? T : never;';

describe('a computed type', () => {
  const project = modelProject({ packages: { valibot: 'node_modules/valibot' }, compilerOptions: { strict: false } });
  let built: unknown;
  before(async () => {
    built = await project.build(`\ufeff${KINDS_MODEL.replaceAll('\n', '\r\n')}`);
  });

  for (const [name, [type, value, ...wrong]] of Object.entries(KINDS))
    it(`has the values of ${type}`, async () => {
      assert.deepEqual(await deliver(built, [name, value]), value);
      for (const one of wrong) await assert.rejects(deliver(built, [name, one]), { code: 'INVALID_ARGUMENT' });
    });

  it('has the descriptions of its properties in OpenAPI', () => {
    const { zip } = JSON.parse(project.read('openapi.json')).components.schemas.Tagged.properties;
    assert.deepEqual(zip, { type: 'string', maxLength: 5, description: 'The postal code.' });
  });
});

describe('what a computed type cannot carry', () => {
  it('is refused by name at the line of the user, unless it is left out', async () => {
    const types = `${SAME} declare class Decimal { d: number[] }
      declare namespace runtime { type Select<T> = Same<T> } import $Result = runtime;
      export interface Input { line: { amount: Decimal | string } }
      export type Product = $Result.Select<{ id: string; price: Decimal; parts: Same<{ [K in 'test']: RegExp }>[] }>;`;
    const project = modelProject({
      files: { 'node_modules/db/index.d.ts': types, 'node_modules/db/package.json': '{}' },
    });
    const model = `import type { Input, Product } from 'db';
      export type Picked = Pick<Product, 'id'>;
      export type Patch = Omit<Partial<Product>, 'price' | 'parts'>;`;
    assert.deepEqual(await project.problems(model), []);
    assert.deepEqual(
      await project.problems(`${model}\nexport type Whole = Omit<Product, 'parts'>[];\nexport type Inputs = Input[];`),
      [
        "src/model.ts:4: error: 'Product.price' cannot be sent: it is an instance of the class 'Decimal'",
        "src/model.ts:5: error: 'Input.line.amount' cannot be sent: it is an instance of the class 'Decimal'",
      ],
    );
  });

  it('includes functions, other keys, empty and endless types', async () => {
    const problems = await modelProject().problems(`${SAME} type Grow<T> = { [K in 'a' | 'b']?: Grow<[T, K]> };
      export type A = Same<{ run: () => void }>;
      export type B = Same<{ counts: Record<number, string> }>;
      export type C = Same<never>;
      export type D = Grow<1>;
      export type E = { [K in 'meta']: NonNullable<unknown> };`);
    assert.deepEqual(problems, [
      "src/model.ts:2: error: 'A.run' cannot be sent: it is a function",
      "src/model.ts:3: error: 'B.counts' cannot be sent: it is a record whose keys are not plain strings",
      "src/model.ts:4: error: 'C' has no values",
      "src/model.ts:5: error: 'D' cannot be sent: it is too large, or endless",
      "src/model.ts:6: error: 'E.meta' has the type '{}', so none of its content would be sent",
    ]);
  });

  it('is an error for each property that loses a limit, until that is declared again', async () => {
    const problems = await modelProject().problems(`import type { int32 } from 'rpcnet'; ${SAME}
      interface Table { kept: int32; id: { of: int32 }; /* int32 */ plain: number;
        /** @maxLength 3 */ code: { of: string } }
      type Select<T> = { [K in keyof T]: T[K] extends { of: infer U } ? U : T[K] };
      interface Column<T> { of: T } interface Other { kept: int32; id: Column<int32>; plain: Column<number> }
      export type A = Select<Table>;
      export type B = Select<Other>;
      export type Mended = Omit<Select<Other>, 'id'> & { id: int32 };
      export type Renamed = { [K in 'kept' as Uppercase<K>]: Other[K] };
      export type Plain = Same<int32[]>;`);
    assert.deepEqual(
      problems.map((line) => line.replace(/^.*error: |, which.*/gu, '')),
      [
        "'A.code' would not be checked for '@maxLength'",
        ...['A.id', 'B.id', 'Renamed.KEPT', 'Plain'].map((name) => `'${name}' would not be checked for 'int32'`),
      ],
    );
  });
});

describe('a limit', () => {
  it('is reported as lost beside a similar table, after destructuring, and where a mapped type replaces it', async () => {
    const problems = await modelProject().problems(`import type { float32 } from 'rpcnet';
      interface Score { value: float32; other: string } interface Tag { value: number } interface Tables { score: Score; tag: Tag }
      type Select<T> = { [K in keyof T & string]: T[K] };
      const list = (rows: Score[]) => rows.map(({ value }) => ({ value }));
      export type A = Select<Omit<Tables['score'], 'other'>>;
      export type B = ReturnType<typeof list>;
      export type C = { [K in keyof Score]: number };`);
    assert.deepEqual(
      problems.map((line) => /error: '(.*)' would not be checked for 'float32'/u.exec(line)?.[1]),
      ['A.value', 'B.value', 'C.value'],
    );
  });

  it('is left out of a response where a mapped type replaces it', async () => {
    const project = modelProject();
    const options = project.write(`import type { float32 } from 'rpcnet';
      interface Score { value: float32 } export type C = { [K in keyof Score]: number };`);
    writeIn(project.cwd, 'src/shop.rpc.ts', project.read('src/shop.rpc.ts').replace('value: C', ''));
    const { diagnostics, warnings } = await generate(options);
    assert.deepEqual([...diagnostics, ...warnings], []);
    assert.doesNotMatch(project.read('src/shop.rpc.lock.json'), /float32/u);
  });
});

describe('a changed model', () => {
  const zod = (text) => `import { z } from 'zod';\n${text}`;

  it('keeps the order of the interfaces that it replaces, also of two equal ones', async () => {
    const project = modelProject();
    const old = await project.build(`export interface Place { zip: string; city: string }
      export interface Order { to: Place; from: { city: string; zip: string }; state: 'paid' | 'open' }`);
    const next = await project.build(
      zod(`const Place = z.object({ city: z.string(), zip: z.string(), area: z.string().optional() });
        const Order = z.object({ from: Place, to: Place, state: z.enum(['lost', 'open', 'paid']) });
        export type Place = z.infer<typeof Place>; export type Order = z.infer<typeof Order>;`),
    );
    const order = { to: { zip: '1', city: 'Oslo' }, from: { zip: '2', city: 'Rome' }, state: 'paid' };
    assert.deepEqual(await deliver(old, ['Order', order], next), order);
    assert.deepEqual(await deliver(next, ['Order', order], old), order);
  });

  it('leaves the lock file as it is after edits that do not concern what is sent', async () => {
    const project = modelProject();
    const model = (first, columns) =>
      zod(`${first} const User = z.object({ ${columns} }); export type A = Pick<z.infer<typeof User>, 'id' | 'role'>;`);
    const { lock } = await project.build(model('', "id: z.string(), role: z.enum(['a', 'b'])"));
    const edited = model(
      "class Decimal { d = 1 } type Early = 'b' | 'a';",
      "price: z.instanceof(Decimal), role: z.enum(['b', 'a']), id: z.string()",
    );
    assert.equal((await project.build(edited)).lock, lock);
    assert.equal((await modelProject().build(edited)).lock, lock);
  });

  it('is breaking when the numbers of an enum, or of constants, get other meanings', async () => {
    const model = (low, high) =>
      zod(`enum Level { Low = ${low}, High = ${high} } const Size = { Small: ${low}, Large: ${high} } as const;
        enum Right { Read = ${low}, Write = ${high} } const USUAL = ${low};
        declare const built: z.ZodEnum<{ readonly Off: ${low}; readonly On: ${high} }>;
        const Task = z.object({ level: z.enum(Level).nullable(), inner: z.object({ sizes: z.array(z.enum(Size)) }), built,
          rights: z.record(z.enum(Right), z.boolean()), rank: z.literal([0, 1, 2]).default(USUAL) });
        export type Task = z.infer<typeof Task>;`);
    const project = modelProject();
    await project.build(model(0, 1));
    const changes = await project.changes(model(1, 0));
    for (const name of ['Level.Low', 'Size.Small', 'built.Off', 'Right.Read'])
      assert.ok(changes.includes(`breaking: ${name} changed from 0 to 1`), changes.join());
    assert.equal((await project.problems(model(1, 0))).filter((line) => line.includes('would misread')).length, 4);
  });
});
