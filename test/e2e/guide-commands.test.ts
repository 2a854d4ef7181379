import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { type ClusterNode, joinCluster } from 'rpcnet/cluster';
import { inferenceService } from '../../examples/cluster/generated/inference/index.ts';
import { generateTokens } from '../../examples/cluster/inference.ts';
import { GreetingClient, greetingService } from '../../examples/greeting/generated/greeting/index.ts';
import { printedCommands, readDocument, sectionOf, tableRows } from '../unit/docs/markdown.ts';
import { ReadmeProject, type RunningProgram } from './readme-project.ts';

const commandLine = readDocument('docs/reference/command-line.md');
const pages = readDocument('docs/how-to/operating.md') + commandLine + readDocument('docs/how-to/troubleshooting.md');

describe('the commands of the guide for operators, beside a cluster under load', () => {
  let project: ReadmeProject;
  let gateway: ClusterNode;
  let worker: ClusterNode;
  let load: NodeJS.Timeout;

  before(async () => {
    project = await ReadmeProject.create();
    await project.run('npx rpcnet certs');
    const generating = { label: 'worker-1', state: { isFailed: false }, tokenIntervalMs: 1 };
    const services = [
      greetingService({ greet: (name) => `Hello, ${name}!` }),
      inferenceService({
        generate: (prompts, { signal, closing }) => generateTokens(prompts, { ...generating, signal, closing }),
      }),
    ];
    const options = { identity: `${project.folder}/certs`, services, closeOnSignal: false } as const;
    gateway = await joinCluster({ ...options, nodeId: 'gateway-1' });
    worker = await joinCluster({
      ...options,
      nodeId: 'gpu-2',
      seeds: [gateway.server.address as string],
      tags: { role: 'worker' },
    });
    load = setInterval(() => void gateway.client(GreetingClient).greet('Ada'), 50);
  });

  after(async () => {
    clearInterval(load);
    await Promise.all([gateway.close(), worker.close(), project.close()]);
  });

  const start = (command: string): RunningProgram =>
    project.start(
      command
        .replace('rpcnet ', 'node_modules/.bin/rpcnet ')
        .replace(/[\d.]+:400\d|ADDRESS/, gateway.server.address as string)
        .replace(/(--rate \d+)|--seconds 10/, '$1 --seconds 1'),
    );

  const shown = printedCommands(pages).filter(({ command }) => command.includes('rpcnet '));
  for (const { command, output } of shown) {
    it(`${command} begins as shown`, async () => {
      const program = start(command);
      await program.waitFor('\n');
      if (/ (ui|watch) /.test(command)) program.kill();
      else assert.equal(await program.ended, 0, program.printed);
      assert.equal(shapeOf(program.stdout), shapeOf(output));
    });
  }

  it('leave a bug report with every node, and without a key', async () => {
    const text = await project.run('cat rpcnet-debug.json');
    assert.equal(text.match(/"probeIntervalMs"/g)?.length, 2);
    assert.doesNotMatch(text, /PRIVATE KEY|"error"|"Buffer"/);
  });

  it('change the cluster', async () => {
    clearInterval(load);
    for (const [cell = ''] of tableRows(sectionOf(commandLine, 'Changing a cluster')).slice(1)) {
      const program = start(cell.replaceAll('`', ''));
      assert.equal(await program.ended, 0, program.printed);
    }
    assert.equal(worker.cluster.getTag('role'), undefined);
  });
});

/** The first line up to a semicolon, without its figures and alignment. */
function shapeOf(output: string): string {
  return (output.split(/[\n;]/)[0] ?? '').replace(/\d[\d.]*/g, '0').replace(/ +/g, ' ');
}
