import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { fileURLToPath } from 'node:url';

const ROOT = fileURLToPath(new URL('../..', import.meta.url));
const skip = (process.platform !== 'linux' || spawnSync('cc', ['--version']).error) && 'needs Linux and a C compiler';

/** Fifty clients call a server in their own process at once, so the server cannot read while they send. */
const PROGRAM = `
  import { setTimeout as sleep } from 'node:timers/promises';
  import { Client, createDevelopmentCertificates, Server } from './dist/index.js';
  const { node, ca } = await createDevelopmentCertificates();
  const options = { ...node, ca: ca.cert, transport: 'quic' };
  const address = await new Server(options).registerRaw('Echo.bytes', (bytes) => bytes).listen('127.0.0.1:0');
  const clients = [];
  while (clients.length < 50) clients.push(await Client.connect(address, options));
  for (let round = 0; round < 3; round++, await sleep(200))
    await Promise.all(clients.map((client) => client.callRaw('Echo.bytes', new Uint8Array(Number(process.argv[1])))));
  process.exit();
`;

function logOfCalls(t, requestBytes) {
  const folder = mkdtempSync(join(tmpdir(), 'rpcnet-buffer-'));
  t.after(() => rmSync(folder, { recursive: true }));
  const env = { LD_PRELOAD: join(folder, 'cap.so') };
  execFileSync('cc', ['-shared', '-fPIC', '-o', env.LD_PRELOAD, '.ci/small-udp-buffer.c', '-ldl'], { cwd: ROOT });
  const args = ['--input-type=module', '-e', PROGRAM, String(requestBytes)];
  const { status, stderr } = spawnSync(process.execPath, args, { cwd: ROOT, env, encoding: 'utf8' });
  assert.equal(status, 0, stderr);
  return stderr.split('\n').filter((line) => line.includes('UDP'));
}

describe("a process with Linux's usual UDP buffer", { skip }, () => {
  it('logs nothing about the buffer while no datagram is dropped', (t) => {
    assert.deepEqual(logOfCalls(t, 10), []);
  });

  it('logs one warning with the remedies when datagrams are dropped', (t) => {
    const [warning, ...others] = logOfCalls(t, 100_000);
    assert.match(warning, /net\.core\.rmem_max=4194304.*transport: 'tls'.*212992/);
    assert.deepEqual(others, []);
  });
});
