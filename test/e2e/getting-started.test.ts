import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { freePorts } from '../support/free-ports.ts';
import { type PrintedCommand, printedCommands, printedFiles, readDocument, sectionOf } from '../unit/docs/markdown.ts';
import { ReadmeProject } from './readme-project.ts';

const installation = readDocument('docs/how-to/install.md');
const setup = sectionOf(installation, 'Install') + sectionOf(installation, 'Define a service');
const single = sectionOf(readDocument('docs/how-to/server-and-client.md'), 'A server and a client');
const testing = readDocument('docs/how-to/testing.md');
const files = printedFiles(setup + single + testing);
const { version } = JSON.parse(readDocument('package.json')) as { version: string };

/** A user's projects, in one folder with the installed package. */
let project: ReadmeProject;

before(async () => {
  project = await ReadmeProject.create();
});

after(() => project.close());

describe('the programs of docs/how-to/install.md and docs/how-to/server-and-client.md', () => {
  const commands = printedCommands(setup);
  /** The ports that the page prints may be in use here: others stand in for them, in the programs and in what they print. */
  let onFreePorts: (text: string) => string;

  before(async () => {
    const [port] = await freePorts(1);
    onFreePorts = (text) => text.replaceAll('127.0.0.1:4000', `127.0.0.1:${port}`);
    // A reader installs the tarball with npm, which needs the network; the project has it installed in the same way.
    await project.run('npm init -y && npm pkg set type=module');
    for (const [path, text] of Object.entries(files)) await project.write(path, onFreePorts(text));
  });

  test('use the package that npm pack makes', () => {
    const install = commands.slice(0, 3).map(({ command }) => command);
    assert.match(install[0] ?? '', /npm ci && npm pack$/);
    assert.match(install[1] ?? '', /npm init -y && npm pkg set type=module$/);
    assert.equal(install[2], `npm install ../rpcnet/rpcnet-${version}.tgz tsx`);
  });

  test('get their certificates and generated code as shown', async () => {
    assert.equal(commands.length, 5);
    for (const { command, output } of commands.slice(3)) assert.equal(await project.run(command), output);
  });

  test('pass the test of docs/how-to/testing.md', async () => {
    const [, command = ''] = /^Run it with `(.*)`/m.exec(testing) ?? [];
    // Inside another test run, Node.js would skip the file.
    assert.match(await project.run(`env -u NODE_TEST_CONTEXT ${command}`), /\bpass 1$/m);
  });

  test('work as one server and its clients', async () => {
    const [server, ...clients] = printedCommands(single);
    assert.ok(server && clients.length === 2);
    const serving = project.start(server.command);
    await serving.waitFor(onFreePorts(server.output));
    for (const { command, output } of clients) assert.equal(await project.run(onFreePorts(command)), output);
    serving.kill();
    await serving.ended;
    assert.equal(serving.stdout, onFreePorts(server.output));
  });

  test('also go without the generator', async () => {
    const document = readDocument('docs/how-to/without-generator.md');
    await project.install('zod');
    for (const [path, text] of Object.entries(printedFiles(document))) await project.write(path, onFreePorts(text));
    const serving = project.start('npx tsx server.ts');
    await serving.waitFor('listening');
    const [client] = printedCommands(document) as [PrintedCommand];
    assert.equal(await project.run(client.command), client.output);
  });
});
