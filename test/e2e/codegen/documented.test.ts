import assert from 'node:assert/strict';
import { appendFileSync, mkdirSync, rmSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { generate } from '../../../src/codegen.ts';
import { compile, compiledProject } from '../../support/compiled-project.ts';
import { definitionOf, generatorProject, rpcnetGen } from '../../support/generator-project.ts';
import { codeBlocks, REPOSITORY, readDocument, sectionOf } from '../../unit/docs/markdown.ts';

const document = readDocument('docs/reference/generator.md');
const types = readDocument('docs/reference/types.md');
// The definitions with the types of packages are tried in test/ecosystem.
const blocks = [
  ...codeBlocks(document, 'ts'),
  ...codeBlocks(types, 'ts').filter((block) => !/'openai\/|\$inferSelect/u.test(block)),
];
const isDefinition = (block: string): boolean => /\bextends Service\b/u.test(block);
const [compute = '', ...otherDefinitions] = blocks.filter(isDefinition);

test('every definition of the documentation generates code that compiles', async () => {
  assert.ok(compute.includes('ComputeService'));
  for (const definition of [compute, ...otherDefinitions]) {
    const cwd = compiledProject({ 'some.rpc.ts': definition });
    const { diagnostics } = await generate({ input: 'some.rpc.ts', output: 'generated', cwd });
    assert.deepEqual(diagnostics, [], definition);
    assert.deepEqual(compile(cwd), [], definition);
  }
});

test('a program without the generator compiles, also when it has moved to the generator', async () => {
  const own = codeBlocks(readDocument('docs/how-to/without-generator.md'), 'ts');
  const [greeting = '', server = '', client = ''] = own;
  const definition = codeBlocks(readDocument('docs/reference/schemas.md'), 'ts').find(isDefinition) ?? '';
  const moved = (program: string): string =>
    program
      .replace(
        "{ greeting } from './greeting.js'",
        "{ GreetingClient, greetingService } from './generated/greeting/index.js'",
      )
      .replace('greeting.implement(', 'greetingService(')
      .replace('greeting.client(', 'new GreetingClient(');
  const files = {
    'greeting.ts': greeting,
    'server.ts': server,
    'client.ts': client,
    'greeting.rpc.ts': definition,
    'moved-server.ts': moved(server),
    'moved-client.ts': moved(client),
  };
  const cwd = compiledProject(files, { isolatedDeclarations: false, noUnusedLocals: false });
  mkdirSync(join(cwd, 'node_modules'));
  symlinkSync(join(REPOSITORY, 'node_modules/zod'), join(cwd, 'node_modules/zod'));
  await generate({ input: 'greeting.rpc.ts', output: 'generated', importExtension: 'js', cwd });
  assert.deepEqual(compile(cwd), []);
});

/** A command that a section shows, and what it shows below: in a terminal both streams come to that. */
function shownCommand(heading: string, page = document): { readonly args: readonly string[]; readonly output: string } {
  const [block = ''] = codeBlocks(sectionOf(page, heading), '');
  const [command = '', ...output] = block.split('\n');
  assert.match(command, /^\$ npx rpcnet-gen /u);
  return { args: command.split(' ').slice(3), output: output.join('\n') };
}

test('generating prints what the documentation shows', async () => {
  const { args, output } = shownCommand('Generating');
  const { stdout, stderr } = await rpcnetGen(generatorProject({ 'compute.rpc.ts': compute }), ...args);
  assert.deepEqual([stdout, stderr], [output, '']);
});

test('an error prints what the documentation shows', async () => {
  const { args, output } = shownCommand('Errors in a definition');
  const { stderr } = await rpcnetGen(
    generatorProject({ 'compute.rpc.ts': definitionOf('ComputeService', 'taskId: URL') }),
    ...args,
  );
  assert.equal(stderr, output);
});

test('a warning prints what the documentation shows', async () => {
  const { args, output } = shownCommand('Validation constraints', types);
  const task = 'export interface Task {\n  /** @maxLength 40 @pattern ^(\\w+\\s?)+$ */\n  title: string;\n}';
  const service = 'export interface TaskService extends Service { add(task: Task): Promise<void> }';
  const cwd = generatorProject({ 'compute.rpc.ts': `import type { Service } from 'rpcnet';\n\n${task}\n${service}\n` });
  const { status, stderr } = await rpcnetGen(cwd, ...args);
  assert.deepEqual([status, stderr], [0, output]);
  assert.equal((await rpcnetGen(cwd, ...args, '--check')).status, 0);
});

test('a check prints what the documentation shows', async () => {
  const { args, output } = shownCommand('CI');
  const cwd = generatorProject({
    'compute.rpc.ts': definitionOf('ComputeService'),
    'echo.rpc.ts': definitionOf('EchoService'),
  });
  await generate({ input: '*.rpc.ts', cwd });
  appendFileSync(join(cwd, 'src/generated/compute/codec.ts'), '// edited\n');
  rmSync(join(cwd, 'echo.rpc.ts'));
  for (const name of ['types', 'codec', 'server', 'index']) rmSync(join(cwd, `src/generated/echo/${name}.ts`));
  const { stdout, stderr } = await rpcnetGen(cwd, ...args);
  assert.deepEqual([stdout, stderr], ['', output]);
});
