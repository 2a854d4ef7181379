import assert from 'node:assert/strict';
import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { fileURLToPath } from 'node:url';
import { freePorts } from '../../support/free-ports.ts';
import { MockModelServer, readEvents, TOKENS } from '../../support/mock-model-server.ts';
import { available } from '../../support/transport-by-name.ts';

const COMMAND = fileURLToPath(new URL('../../../dist/cli/rpcnet.js', import.meta.url));

describe('--transport', () => {
  for (const transport of available('tls', 'quic'))
    it(`makes a gateway and a sidecar serve a chat over ${transport} alone`, async (t) => {
      const cwd = mkdtempSync(join(tmpdir(), 'rpcnet-transport-'));
      const model = await new MockModelServer('model').start();
      t.after(() => {
        model.kill();
        rmSync(cwd, { recursive: true, force: true });
      });
      execFileSync(process.execPath, [COMMAND, 'certs'], { cwd });
      let log = '';
      async function start(...args) {
        const env = { ...process.env, RPCNET_LOG: 'debug' };
        const child = spawn(process.execPath, [COMMAND, ...args, '--transport', transport], { cwd, env });
        child.stderr.on('data', (chunk) => (log += chunk));
        t.after(() => child.kill('SIGKILL'));
        await once(child.stdout, 'data');
      }
      const [seed, http] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
      await start('gateway', '--listen', seed, '--http', http, '--model', 'smol');
      await start('expose', model.url, '--seed', seed);
      const body = JSON.stringify({ model: 'smol', messages: [], stream: true });
      const response = await fetch(`http://${http}/v1/chat/completions`, { method: 'POST', body });
      assert.equal(readEvents(await response.text()).text, TOKENS.join(''));
      assert.deepEqual([...new Set(log.match(/transport=\w+/g))], [`transport=${transport}`]);
      assert.doesNotMatch(log, /QUIC did not connect/);
    });

  it('names the choices if its value is unknown', () => {
    const { stderr } = spawnSync(process.execPath, [COMMAND, 'gateway', '--transport', 'tcp'], { encoding: 'utf8' });
    assert.match(stderr, /'tcp' is invalid.*auto, quic, tls/);
  });
});
