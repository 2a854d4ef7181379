import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { issue } from '../../support/company-issuer.ts';
import { freePorts } from '../../support/free-ports.ts';
import { MockModelServer, readEvents, TOKENS } from '../../support/mock-model-server.ts';

const COMMAND = fileURLToPath(new URL('../../../dist/cli/rpcnet.js', import.meta.url));
const SERVER_NAME = 'rpc.corp.example';

it('serves a chat below an authority with name constraints, with the server name as a flag and as a variable', async (t) => {
  const by = await issue('root', { permits: 'corp.example' });
  const model = await new MockModelServer('model').start();
  t.after(() => model.kill());
  let output = '';
  async function start(nodeId, args, env = {}) {
    const folder = mkdtempSync(join(tmpdir(), 'rpcnet-server-name-'));
    const { cert, key, ca } = await issue(nodeId, { by, nodeId, host: SERVER_NAME });
    for (const [name, text] of Object.entries({ 'tls.crt': cert, 'tls.key': key, 'ca.crt': ca }))
      writeFileSync(join(folder, name), text);
    const child = spawn(process.execPath, [COMMAND, ...args, '--certs', folder], { env: { ...process.env, ...env } });
    child.stderr.on('data', (chunk) => (output += chunk));
    t.after(() => {
      child.kill('SIGKILL');
      rmSync(folder, { recursive: true, force: true });
    });
  }
  const [seed, http] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
  await start('gateway', ['gateway', '--listen', seed, '--http', http, '--server-name', SERVER_NAME]);
  await start('gpu-1', ['expose', model.url, '--seed', seed], { RPCNET_SERVER_NAME: SERVER_NAME });

  const body = JSON.stringify({ model: 'smol', messages: [], stream: true });
  const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body };
  let response: Response | undefined;
  for (let attempt = 0; attempt < 300 && !response?.ok; attempt++) {
    await sleep(200);
    response = await fetch(`http://${http}/v1/chat/completions`, request).catch(() => undefined);
  }
  assert.equal(readEvents((await response?.text()) ?? '').text, TOKENS.join(''), output);
  assert.doesNotMatch(output, /may refuse/);
});
