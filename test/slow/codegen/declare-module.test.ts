import assert from 'node:assert/strict';
import { symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { checkBreaking, generate } from '../../../src/codegen.ts';
import { generatorProject } from '../../support/generator-project.ts';
import { deliver, modelProject } from '../../support/model-project.ts';

const packageOf = (name, types) => ({
  [`node_modules/${name}/package.json`]: '{}',
  [`node_modules/${name}/index.d.ts`]: types,
});
const blockOf = (content) => `import 'login';\ndeclare module 'login' { ${content} }`;
const BLOCK = blockOf('interface Session { role?: string }');
const PACKAGES = {
  ...packageOf(
    'login',
    `interface Session$1 { id: number }
    declare namespace Auth { interface Token { text: string } }
    export { Session$1 as Session, Auth };`,
  ),
  ...packageOf('roles', BLOCK),
};
const modelOf = (types) => `import type { Auth, Session } from 'login';\n${types}`;
const MODEL = modelOf('export type A = Session;');
const MESSAGE = "'Session.role' would not be sent, because this 'declare module' block adds it";

const projectWith = (files) => modelProject({ files: { ...PACKAGES, ...files } });

describe("a property that 'declare module' adds", () => {
  const project = () => projectWith({ 'src/login.d.ts': BLOCK });

  for (const type of ['Session', 'Partial<Session>[]', 'Session & { more: 1 }', 'B; interface B extends Session {}'])
    it(`is refused at its block for the type ${type}`, async () => {
      const problems = await project().problems(modelOf(`export type A = ${type};`));
      assert.deepEqual(problems, [`src/login.d.ts:2: error: ${MESSAGE}`]);
    });

  it('is refused by the check for breaking changes too', async () => {
    const { diagnostics } = await checkBreaking(project().write(MODEL));
    assert.equal(diagnostics[0].message, MESSAGE);
  });

  it("is refused in a namespace, and in the project's own interface", async () => {
    const problems = await projectWith({
      'src/token.ts': blockOf('namespace Auth { interface Token { scope: string } }'),
      'src/user.ts': 'export interface User { id: number }',
      'src/users.ts': "export {};\ndeclare module './user.js' { interface User { token: string } }",
    }).problems(modelOf("export type A = [Auth.Token, import('./user.js').User];"));
    assert.deepEqual(
      problems.map((line) => line.split(' would ')[0]),
      ["src/token.ts:2: error: 'Token.scope'", "src/users.ts:2: error: 'User.token'"],
    );
  });

  it('has a hint that leads to a type that leaves it out, or sends it', async () => {
    const { diagnostics } = await generate(project().write(MODEL));
    assert.match(diagnostics[0].hint, /^use Omit<Session, 'role'> and add the property again/u);
    const built = await project().build(
      modelOf(`export type A = Omit<Session, 'role'>;
        export type B = Omit<Partial<Session>, 'role'>;
        export type C = Omit<Session, 'role'> & { role?: string };
        export type D = Session & { role?: string };
        export interface E extends Session { role?: string }`),
    );
    const session = { id: 1, role: 'admin' };
    for (const name of ['A', 'B']) assert.deepEqual(await deliver(built, [name, session]), { id: 1 });
    for (const name of ['C', 'D', 'E']) assert.deepEqual(await deliver(built, [name, session]), session);
  });

  it('is refused if it comes from a base type, with a hint that leads to a definition', async () => {
    const extended = projectWith({ 'src/login.d.ts': blockOf('interface Session extends Error {}') });
    const { diagnostics } = await generate(extended.write(MODEL));
    assert.match(diagnostics[0].hint, /^use Pick<Session, …>/u);
    assert.deepEqual(await extended.problems(modelOf("export type A = Pick<Session, 'id'>;")), []);
  });

  it('changes neither keyof nor the order of the other properties', async () => {
    const model = modelOf(`export type A = keyof Partial<Session>;
      export type B = Session & { more?: 1; role?: string };`);
    assert.equal((await project().build(model)).lock, (await projectWith({}).build(model)).lock);
  });

  it('is not confused with a method, a repeated property, another interface or a syntax error', async () => {
    const files = {
      'src/login.d.ts': blockOf('interface Session { id: number; save(): void } interface Other { role: string }'),
      'src/other.d.ts': "export {}; declare module 'other' { interface Session { role: string } }",
      'src/draft.ts': "declare module 'login' { function (",
    };
    assert.deepEqual(await projectWith(files).problems(MODEL), []);
  });
});

describe("a 'declare module' block", () => {
  const CASES = [
    ['counts in any folder without include', {}, { 'types/a.d.ts': BLOCK }, 'types/a.d.ts'],
    ['counts in files', { files: ['types/a.d.ts'] }, { 'types/a.d.ts': BLOCK }, 'types/a.d.ts'],
    ['counts in a pattern of include', { include: ['**/*.d.ts'] }, { 'types/a.d.ts': BLOCK }, 'types/a.d.ts'],
    ['counts in a hidden file of include', { include: ['.app/a.d.ts'] }, { '.app/a.d.ts': BLOCK }, '.app/a.d.ts'],
    [
      'counts in an excluded file that is imported',
      { exclude: ['types'] },
      { 'types/a.ts': BLOCK, 'src/main.ts': "import '../types/a.js';" },
      'types/a.ts',
    ],
    [
      'counts in a file that a directive references',
      { include: ['src'] },
      { 'types/a.d.ts': BLOCK, 'src/main.ts': '/// <reference path="../types/a.d.ts" />' },
      'types/a.d.ts',
    ],
    ['counts in an imported package', {}, { 'src/main.ts': "import 'roles';" }, 'node_modules/roles/index.d.ts'],
    ['counts in a package of types', { compilerOptions: { types: ['roles'] } }, {}, 'node_modules/roles/index.d.ts'],
    ['is ignored in a package that only a comment imports', {}, { 'src/main.ts': "// import 'roles';" }],
    ['is ignored outside of include', { include: ['src'] }, { 'e2e/a.ts': BLOCK }],
    ['is ignored outside of files', { files: ['src/model.ts'] }, { 'src/a.ts': BLOCK }],
    ['is ignored in an excluded folder', { exclude: ['**/e2e'] }, { 'src/e2e/a.ts': BLOCK }],
    ['is ignored in an excluded file', { exclude: ['**/*.test.ts'] }, { 'src/a.test.ts': BLOCK }],
    ['is ignored in outDir', { compilerOptions: { outDir: 'dist' } }, { 'dist/a.d.ts': BLOCK }],
    [
      'is ignored in a folder that a base config excludes',
      { extends: './config/base.json' },
      { 'config/base.json': '{ "exclude": ["../e2e"] }', 'e2e/a.ts': BLOCK },
    ],
  ] as const;

  it('is named by its path in a project behind a symbolic link', async () => {
    const project = projectWith({ 'src/main.ts': "import 'roles';" });
    const cwd = join(generatorProject({}), 'link');
    symlinkSync(project.cwd, cwd, 'junction');
    const { diagnostics } = await generate({ ...project.write(MODEL), cwd });
    assert.equal(diagnostics[0].file, 'node_modules/roles/index.d.ts');
  });

  for (const [title, tsconfig, files, blockFile] of CASES)
    it(title, async () => {
      const problems = await projectWith({ 'tsconfig.json': JSON.stringify(tsconfig), ...files }).problems(MODEL);
      assert.deepEqual(problems, blockFile === undefined ? [] : [`${blockFile}:2: error: ${MESSAGE}`]);
    });
});
