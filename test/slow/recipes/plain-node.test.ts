// The README's pool, started as development.md and deployment.md say: without tsx, and under the permission model.
import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { ReadmeProject } from '../../e2e/readme-project.ts';
import { freePorts } from '../../support/free-ports.ts';
import { HAS_QUIC } from '../../support/transport-by-name.ts';
import { codeBlocks, printedFiles, readDocument, sectionOf } from '../../unit/docs/markdown.ts';

const [GENERATE, RUN] = codeBlocks(
  sectionOf(readDocument('docs/how-to/development.md'), 'Running without tsx'),
  'sh',
)[0].split('\n');
const RESTRICTED = codeBlocks(readDocument('docs/how-to/deployment.md'), 'sh').find((block) =>
  block.includes('--permission'),
);
const NET_FLAG = Number.parseInt(process.versions.node, 10) >= 25 ? '--allow-net ' : '';

/** On a busy machine, TLS would otherwise win the race although QUIC works. */
function withLongHeadStart(program) {
  const option = "server: { transport: (await import('rpcnet')).autoTransport({ headStartMs: 20_000 }) },";
  return program.replace('joinCluster({', `joinCluster({ ${option}`);
}

describe('a pool on plain Node.js', { skip: !process.features.typescript && 'needs Node.js 22.18 or newer' }, () => {
  let project: ReadmeProject;
  before(async () => {
    project = await ReadmeProject.create();
    await project.write('package.json', '{ "type": "module" }');
    await project.run('rm node_modules/tsx node_modules/.bin/tsx && npx rpcnet certs');
  });
  after(() => project.close());

  /** Starts two workers and the caller with the command, and returns the transport between the workers. */
  async function greet(command) {
    const ports = await freePorts(2);
    const section = sectionOf(readDocument('README.md'), 'A pool of workers').replace(
      /400([12])/g,
      (_, n) => ports[n - 1],
    );
    for (const [path, text] of Object.entries(printedFiles(section)))
      await project.write(path, withLongHeadStart(text.replaceAll(".js'", ".ts'")));
    await project.run(GENERATE);
    const workers = ports.map((port) => project.start(`RPCNET_LOG=debug exec ${command} ${port} 2>&1`));
    await workers[1].waitFor('transport=');
    assert.equal(await project.run(command.replace('worker.ts', 'caller.ts')), 'Hello, Ada!\n');
    for (const worker of workers) worker.kill();
    return /transport=(\w+)/.exec(workers[1].stdout)[1];
  }

  it('runs without tsx', () => greet(RUN));

  const restricted = RESTRICTED.trim().replace('dist/worker.js', `${NET_FLAG}worker.ts`);

  it('runs under the permission model', async () => {
    assert.equal(await greet(restricted), HAS_QUIC ? 'quic' : 'tls');
  });

  it('uses TLS under the permission model without addons', async () => {
    assert.equal(await greet(restricted.replace(' --allow-addons', '')), 'tls');
  });
});
