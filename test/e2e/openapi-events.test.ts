// Runs the Python code of docs/how-to/openapi.md against a gateway.
import assert from 'node:assert/strict';
import { execFile, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { describe, it, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { defineService, RpcError, stream } from 'rpcnet';
import { HttpGateway } from 'rpcnet/http';
import { z } from 'zod';
import { codeBlocks, readDocument } from '../unit/docs/markdown.ts';

const inference = defineService('Inference', {
  generate: { input: z.object({ prompt: z.string() }), output: stream(z.object({ word: z.string() })) },
});
const skip = spawnSync('python3', ['-c', 'import requests']).status !== 0 && "Python's requests is not installed";

describe("the manual's Python reader of events", { skip }, () => {
  it('prints every item of a complete stream', async (t) => {
    assert.deepEqual(await read(t, 'end'), { hasFailed: false, stdout: 'Hi\nGrüße: 1\n', stderr: '' });
  });

  it('raises the error of a stream that fails after its first items', async (t) => {
    const { stdout, stderr } = await read(t, 'error');
    assert.equal(stdout, 'Hi\nGrüße: 1\n');
    assert.match(stderr, /RuntimeError: .*NOT_FOUND/);
  });

  it('fails if the connection is cut', async (t) => {
    const { hasFailed, stdout } = await read(t, 'cut');
    assert.deepEqual([hasFailed, stdout], [true, 'Hi\nGrüße: 1\n']);
  });
});

/** Serves a stream of two items with this ending, and returns what the Python code makes of it. */
async function read(t: TestContext, ending: 'end' | 'error' | 'cut') {
  const service = inference.implement({
    async *generate({ prompt }) {
      yield { word: prompt };
      yield { word: 'Grüße: 1' };
      // Lets the gateway write both items before the ending.
      await sleep(200);
      if (ending === 'error') throw new RpcError('NOT_FOUND', 'No more words');
      if (ending === 'cut') server.closeAllConnections();
    },
  });
  const gateway = new HttpGateway(service).route('/generate', inference.methods.generate);
  const server = createServer(gateway.listener).listen(0, '127.0.0.1');
  t.after(() => Promise.all([gateway.close({ graceMs: 0 }), once(server.close(), 'close')]));
  await once(server, 'listening');
  const { port } = server.address() as { port: number };
  const [code = ''] = codeBlocks(readDocument('docs/how-to/openapi.md'), 'python');
  return new Promise<{ hasFailed: boolean; stdout: string; stderr: string }>((resolve) =>
    execFile('python3', ['-X', 'utf8', '-c', code.replace(':8080', `:${port}`)], (error, stdout, stderr) =>
      resolve({ hasFailed: error !== null, stdout, stderr }),
    ),
  );
}
