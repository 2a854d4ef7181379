import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { before, describe, it } from 'node:test';
import { fileURLToPath } from 'node:url';
import { createTrust, type Trust } from '../../support/cluster-nodes.ts';
import { NEEDS_QUIC } from '../../support/transport-by-name.ts';

/** The disk is read-only, the user an ordinary one, and 20 threads are allowed, of which Node.js itself takes about half. */
const CONFINED = [
  ...['unshare', '--mount', 'sh', '-c', 'mount -o remount,bind,ro / && exec "$@"', 'sh'],
  ...['setpriv', '--reuid=54321', '--regid=54321', '--clear-groups', 'prlimit', '--nproc=20'],
];
const COMPILED = fileURLToPath(new URL('../../../dist/index.js', import.meta.url));
const CONNECTIONS = 50;

const CODE = `
const [compiled, trust] = [process.argv[1], JSON.parse(process.argv[2])];
const { Client, quicTransport, Server } = await import(compiled);
const server = new Server({ ...trust, transport: quicTransport(), clientAuth: 'none', tuning: { helloTimeoutMs: 30_000 } });
server.registerRaw('Test.echo', (bytes) => bytes);
const address = await server.listen('127.0.0.1:0');
const connect = () => Client.connect(address, { ca: trust.ca, transport: quicTransport(), connectTimeoutMs: 30_000 });
const clients = await Promise.all(Array.from({ length: ${CONNECTIONS} }, connect));
const answers = await Promise.all(clients.map((client) => client.callRaw('Test.echo', Buffer.alloc(1_000))));
console.log(answers.length);
await Promise.all(clients.map((client) => client.close()));
await server.close();`;

describe('transport quic where little is allowed', NEEDS_QUIC, () => {
  let trust: Trust;
  before(async () => {
    trust = await createTrust();
  });

  it(`opens ${CONNECTIONS} connections as an ordinary user with a read-only disk and few threads`, (context) => {
    const probe = run(`require('node:fs').accessSync(process.argv[1])`, 'commonjs', COMPILED);
    if (probe.status !== 0)
      return context.skip(
        `this machine cannot run a process with these restrictions: ${probe.error?.message ?? probe.stderr}`,
      );
    const { status, stdout, stderr } = run(CODE, 'module', COMPILED, JSON.stringify(trust));
    assert.deepEqual([status, stdout, stderr], [0, `${CONNECTIONS}\n`, '']);
  });
});

function run(code: string, type: 'commonjs' | 'module', ...args: readonly string[]): ReturnType<typeof spawnSync> {
  const [command = '', ...rest] = [...CONFINED, process.execPath, `--input-type=${type}`, '--eval', code, ...args];
  return spawnSync(command, rest, { encoding: 'utf8', timeout: 60_000 });
}
