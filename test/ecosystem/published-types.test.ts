import assert from 'node:assert/strict';
import { mkdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { generatorProject, rpcnetGen } from '../support/generator-project.ts';
import { codeBlocks, REPOSITORY, readDocument } from '../unit/docs/markdown.ts';
import { shell, TOOLS } from './shell.ts';

const PROGRAM = `
  import assert from 'node:assert/strict';
  import type { ChatCompletionCreateParams } from 'openai/resources/chat/completions';
  import { Client, Server } from 'rpcnet';
  import { TestNetwork } from 'rpcnet/testing';
  import { ChatClient, chatService } from './generated/chat/index.js';

  const request: ChatCompletionCreateParams = {
    model: 'mine',
    stream: true,
    stop: ['end'],
    messages: [{ role: 'user', content: [{ type: 'text', text: 'Hello' }] }],
    tools: [{ type: 'function', function: { name: 'find', parameters: { type: 'object', required: [] } } }],
    tool_choice: { type: 'function', function: { name: 'find' } },
  };
  const network = new TestNetwork();
  const server = new Server({ cert: 'any', key: 'any', runtime: network.host('server') });
  server.register(
    chatService({
      async *complete(received) {
        assert.deepEqual(received, request);
        yield { id: '', object: 'chat.completion.chunk', created: 0, model: received.model, choices: [] };
      },
      embed: (texts) => texts.map(({ length }) => Float32Array.of(length)),
    }),
  );
  await network.run(server.listen('server:1'));
  const client = new ChatClient(new Client('server:1', { runtime: network.host('client') }));
  console.log((await network.run(client.complete(request).next())).value.model, await network.run(client.embed(['ab'])));
  await network.run(client.embed(['a', 'b', 5 as never])).catch((error) => console.log(error.message));`;

describe('the definition of docs/reference/types.md, with the types of the openai package', () => {
  it('compiles and runs', async () => {
    const document = readDocument('docs/reference/types.md');
    const [definition = ''] = codeBlocks(document, 'ts');
    const cwd = generatorProject({
      'package.json': '{ "type": "module" }',
      'chat.rpc.ts': definition,
      'main.ts': PROGRAM,
    });
    mkdirSync(join(cwd, 'node_modules'));
    const packages = { rpcnet: REPOSITORY, openai: `${TOOLS}/openai`, '@types': `${REPOSITORY}/node_modules/@types` };
    for (const [name, folder] of Object.entries(packages)) symlinkSync(folder, join(cwd, 'node_modules', name));
    const { status, stderr } = await rpcnetGen(cwd, '--input', 'chat.rpc.ts', '--output', 'generated');
    assert.deepEqual([status, stderr], [0, '']);
    const options = '--strict --skipLibCheck --module nodenext --target es2022 --types node --outDir dist';
    shell(`${REPOSITORY}/node_modules/.bin/tsc ${options} main.ts`, cwd);
    assert.equal(
      shell('node dist/main.js', cwd).trim(),
      `mine [ Float32Array(1) [ 2 ] ]\n${codeBlocks(document, '')[0]?.trim()}`,
    );
  });
});
