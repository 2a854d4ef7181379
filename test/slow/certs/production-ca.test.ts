// Needs its own process: it changes the working directory.
import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import * as fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, it, mock } from 'node:test';
import { certsCommand } from '../../../src/cli/commands/certs.ts';
import { readIdentity } from '../../../src/cli/operator/connect.ts';
import { joinCluster } from '../../../src/cluster.ts';
import { createDevelopmentAuthority, loadIdentity } from '../../../src/index.ts';
import { callOnce, SILENT } from '../../integration/certs/one-call.ts';
import { OpenSslFolder, WITH_OPENSSL } from '../../support/openssl.ts';
import { available } from '../../support/transport-by-name.ts';
import { codeBlocks, readDocument } from '../../unit/docs/markdown.ts';

/** Runs `rpcnet certs`, and returns what it printed. */
async function certs(args: string): Promise<string> {
  const log = mock.method(console, 'log', () => undefined);
  try {
    const command = certsCommand()
      .exitOverride()
      .configureOutput({ outputError() {} });
    await command.parseAsync(args.split(' ').filter(Boolean), { from: 'user' });
    return log.mock.calls.map((call) => call.arguments[0]).join('\n');
  } finally {
    log.mock.restore();
  }
}

const read = (path: string) => fs.readFileSync(path, 'utf8');
const certificateIn = (path: string) => new X509Certificate(read(path));
const daysOf = (path: string) => Math.round((Date.parse(certificateIn(path).validTo) - Date.now()) / 86_400_000);
const modeOf = (path: string) => fs.statSync(path).mode & 0o777;
const allFiles = () =>
  (fs.readdirSync('.', { recursive: true }) as string[]).map((path) => [
    path,
    fs.statSync(path).isFile() && read(path),
  ]);

function writeCa({ cert, key }: { cert: string; key: string }): void {
  fs.mkdirSync('ca');
  fs.writeFileSync('ca/ca_cert.pem', cert);
  fs.writeFileSync('ca/ca_key.pem', key);
}

async function assertRefused(args: string, message: RegExp): Promise<void> {
  const before = allFiles();
  await assert.rejects(certs(args), { message });
  assert.deepEqual(allFiles(), before);
}

const home = process.cwd();
let folder = '';
beforeEach(() => {
  folder = fs.mkdtempSync(join(tmpdir(), 'rpcnet-ca-'));
  process.chdir(folder);
});
afterEach(() => {
  process.chdir(home);
  fs.rmSync(folder, { recursive: true });
});

describe('rpcnet certs --ca', () => {
  it('creates a CA of ten years once, says so, and keeps its key in a private folder', async () => {
    assert.match(await certs('--ca ca --node a --days 30'), /Created a new CA in ca/);
    assert.doesNotMatch(await certs('--ca ca --node b --out b'), /Created/);
    assert.deepEqual(fs.readdirSync('certs').sort(), ['a_cert.pem', 'a_key.pem', 'ca_cert.pem']);
    assert.deepEqual(['ca/ca_cert.pem', 'certs/a_cert.pem'].map(daysOf), [3650, 30]);
    assert.deepEqual(['ca', 'ca/ca_key.pem', 'certs/a_key.pem'].map(modeOf), [0o700, 0o600, 0o600]);
    assert.doesNotMatch(certificateIn('ca/ca_cert.pem').subject, /development/);
  });

  it('issues working certificates with the commands of the how-to pages', async () => {
    for (const page of ['certificates', 'role-certificates'])
      for (const [, args] of codeBlocks(readDocument(`docs/how-to/${page}.md`), 'sh')
        .join('\n')
        .matchAll(/^npx rpcnet certs (--ca .*)/gm))
        await certs(args);
    const client = await loadIdentity('web/certs');
    const server = { ...(await loadIdentity('api/certs')), clientAuth: 'require' } as const;
    assert.equal(await callOnce(server, { ...client, serverName: 'api.example.com' }), 'known');
    const options = { server: { logger: SILENT }, closeOnSignal: false } as const;
    await using node = await joinCluster({ ...options, identity: 'worker-1/certs' });
    assert.deepEqual(
      node.cluster.nodes().map(({ nodeId }) => nodeId),
      ['worker-1'],
    );
    const role = new X509Certificate((await loadIdentity('worker-certs')).cert);
    assert.match(String(role.subjectAltName), /^DNS:localhost.*URI:rpcnet:role:worker$/);
  });

  it('gives the role operator a certificate that only a client can use', async () => {
    await certs('--ca ca --role operator');
    const { subjectAltName, keyUsage } = certificateIn('certs/tls.crt');
    assert.deepEqual([subjectAltName, keyUsage], ['URI:rpcnet:role:operator', ['1.3.6.1.5.5.7.3.2']]);
  });

  it('renews with --force, and leaves the CA, a file with two CAs and open files as they are', async () => {
    await certs('--ca ca --node a');
    fs.appendFileSync('certs/ca_cert.pem', (await createDevelopmentAuthority()).cert);
    const kept = () => ['ca/ca_cert.pem', 'ca/ca_key.pem', 'certs/ca_cert.pem'].map(read);
    const [before, former, open] = [kept(), await loadIdentity('certs'), fs.openSync('certs/a_cert.pem', 'r')];
    await assertRefused('--ca ca --node a', /add --force/);
    await certs('--ca ca --node a --force');
    assert.notEqual((await loadIdentity('certs')).key, former.key);
    assert.deepEqual([kept(), fs.readFileSync(open, 'utf8')], [before, former.cert]);
    fs.closeSync(open);
  });

  it('keeps the owner of a key that root renews', { skip: process.getuid?.() !== 0 }, async () => {
    await certs('--ca ca --node a');
    fs.chownSync('certs/a_key.pem', 1000, 1000);
    await certs('--ca ca --node a --force');
    assert.equal(fs.statSync('certs/a_key.pem').uid, 1000);
  });

  it('keeps the former certificate if the new key cannot be written', async () => {
    await certs('--ca ca --node a');
    const former = await loadIdentity('certs');
    fs.writeFileSync(`certs/a_key.pem.${process.pid}.tmp`, '');
    await assert.rejects(certs('--ca ca --node a --force'), /cannot write to certs/);
    assert.deepEqual(await loadIdentity('certs'), former);
  });

  it('issues no certificate that outlives its CA', async () => {
    writeCa(await createDevelopmentAuthority({ days: 10, nowMs: Date.now() - 60_000 }));
    assert.match(await certs('--ca ca --node a --days 30'), /only 9 of 30 days/);
    assert.equal(daysOf('certs/a_cert.pem'), 9);
  });

  it('refuses an expired CA', async () => {
    writeCa(await createDevelopmentAuthority({ days: 1, nowMs: 1e12 }));
    await assertRefused('--ca ca --node a', /valid only until/);
  });

  for (const [args, message] of [
    ['--ca typo --node a --force', /typo has no CA/],
    ['--ca dev --node a --force', /lacks the CA of dev/],
    ['--ca ca/ca_cert.pem --node b', /--ca to be the folder/],
    ['--ca ca --out ./ca/ --node b', /without a CA's key/],
    ['--ca new/ca --out new --node b', /without a CA's key/],
    ['--ca ca --out dev --node b', /without a CA's key/],
    ['--ca ca', /needs --node, --client, --role or --host/],
    ['--ca new --out b --role gpu-worker', /ends the role/],
    ['--ca new --out b --role worker --node a', /cannot be used with/],
    ['--ca new --out b --host a,b', /DNS name/],
    ['--role worker', /needs --ca/],
    ['--node a --force', /has the key with --ca/],
    ['--out ca --force', /not a development CA/],
    ['--force', /not a development CA/],
  ] as const)
    it(`changes no file for: rpcnet certs ${args}`, async () => {
      await certs('--ca ca --node a');
      await certs('--out dev');
      await assertRefused(args, message);
    });

  it('does not replace a key whose certificate is missing', async () => {
    await certs('--ca ca --node a');
    fs.rmSync('ca/ca_cert.pem');
    await assertRefused('--ca ca --node b --out b --force', /put the certificate back/);
  });

  for (const [title, options, message] of [
    ['signs for QUIC and TLS with a CA that OpenSSL made', '-newkey ec -pkeyopt ec_paramgen_curve:P-256'],
    ['explains that it cannot sign with RSA', '-newkey rsa:2048', /type RSA.*only with EC P-256/],
    ['refuses a certificate that is no CA', '-newkey ed25519 -addext basicConstraints=CA:FALSE', /is not a CA/],
  ] as const)
    it(title, WITH_OPENSSL, async (t) => {
      const folder = new OpenSslFolder();
      t.after(() => folder.remove());
      folder.run(`req -x509 ${options} -nodes -subj /CN=hello-ca -days 99 -keyout ca_key.pem -out ca_cert.pem`);
      writeCa(folder.pair('ca'));
      if (message) return assertRefused('--ca ca --node a', message);
      await certs('--ca ca --node a');
      const identity = await loadIdentity('certs');
      for (const transport of available('quic', 'tls'))
        assert.equal(await callOnce({ ...identity, clientAuth: 'require' }, { ...identity, transport }), 'known');
    });
});

describe('the certificate that a command finds in the folder certs', () => {
  for (const [commands, file] of [
    [['--ca ca --node a --client web'], 'a_cert.pem'],
    [['--ca ca --node a b *'], 'operator_cert.pem'],
    [['--ca ca --client web'], 'web_cert.pem'],
    [['--ca ca --role worker'], 'tls.crt'],
    [['', '--node a *'], 'test_cert.pem'],
  ] as const)
    it(`is ${file} after: rpcnet certs ${commands.at(-1)}`, async () => {
      for (const args of commands) await certs(args);
      const { cert, key, ca } = await readIdentity({});
      assert.equal(String(cert), read(`certs/${file}`));
      assert.ok(key && ca);
    });

  it('must be chosen if several nodes have one', async () => {
    await certs('--node a b');
    await assert.rejects(readIdentity({}), /several nodes \(a, b\): choose one with --ca, --cert and --key/);
  });
});
