import assert from 'node:assert/strict';
import { chmod, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { RpcError } from '../../../src/base/errors/rpc-error.ts';
import { createDevelopmentAuthority } from '../../../src/transports/certs/development-certificates.ts';
import {
  findNodeId,
  loadCallerIdentity,
  loadIdentity,
  loadNodeIdentity,
} from '../../../src/transports/certs/load-identity.ts';
import { createSelfSigned, createTestCertificates, type TestCertificates } from '../../support/test-certificates.ts';

describe('loading an identity', () => {
  let folder: string;
  let certificates: TestCertificates;
  const at = (name: string): string => join(folder, name);

  before(async () => {
    folder = await mkdtemp(join(tmpdir(), 'rpcnet-identity-'));
    certificates = await createTestCertificates();
    const { node, authority, expired } = certificates;
    await writeFile(at('cert.pem'), node.cert);
    await writeFile(at('key.pem'), node.key);
    await writeFile(at('ca.pem'), authority.cert);
    await writeFile(at('expired.pem'), expired.cert);
    await writeFile(at('expired-key.pem'), expired.key);
    await writeFile(at('text.pem'), 'hello');
  });
  after(() => rm(folder, { recursive: true }));

  const load = (cert: string, key: string, ca?: string): ReturnType<typeof loadIdentity> =>
    loadIdentity({ certPath: at(cert), keyPath: at(key), ...(ca === undefined ? {} : { caPath: at(ca) }) });

  it('takes a folder, with the shared certificate or that of its only client', async () => {
    const authority = await createDevelopmentAuthority();
    const own = await mkdtemp(at('folder-'));
    await assert.rejects(loadIdentity(own), /rpcnet certs/);
    await writeFile(join(own, 'ca_cert.pem'), authority.cert);
    for (const [name, options] of Object.entries({ web: { isClient: true }, test: { nodeId: '*' } })) {
      const { cert, key } = await authority.issue(options);
      await Promise.all([writeFile(join(own, `${name}_cert.pem`), cert), writeFile(join(own, `${name}_key.pem`), key)]);
      assert.deepEqual(await loadIdentity(own), { cert, key, ca: authority.cert });
    }
    await assert.rejects(loadIdentity(own, 0), /not valid before/);
    await assert.rejects(loadIdentity(at('cert.pem')), /a folder, or { certPath/);
  });

  it('refuses a misspelled caPath', async () => {
    const paths = { certPath: at('cert.pem'), keyPath: at('key.pem'), caFile: at('ca.pem') };
    await assert.rejects(loadIdentity(paths), /Unknown option `caFile`/);
  });

  it('says why a folder cannot be listed, unless it is missing', async () => {
    for (const read of [loadCallerIdentity, findNodeId])
      await assert.rejects(read(at('cert.pem')), /Cannot read .*ENOTDIR/);
    await assert.rejects(loadCallerIdentity(at('missing')), /has no certificate/);
  });

  it('gives the texts of its files', async () => {
    const { node, authority } = certificates;
    assert.deepEqual(await load('cert.pem', 'key.pem'), { cert: node.cert, key: node.key });
    assert.deepEqual(await load('cert.pem', 'key.pem', 'ca.pem'), {
      cert: node.cert,
      key: node.key,
      ca: authority.cert,
    });
  });

  it('leaves out an expired authority if another one is valid', async () => {
    const { authority, expired } = certificates;
    await writeFile(at('bundle.pem'), `${expired.cert}\n${authority.cert}`);
    assert.equal(String((await load('cert.pem', 'key.pem', 'bundle.pem')).ca).trim(), authority.cert.trim());
  });

  it('takes a certificate without a subject', async () => {
    const made = await createSelfSigned(['localhost'], '');
    await writeFile(at('plain.pem'), made.cert);
    await writeFile(at('plain-key.pem'), made.key);
    assert.deepEqual(await load('plain.pem', 'plain-key.pem'), { ...made, cert: `${made.cert}\n` });
  });

  it('of a node takes its own certificate from a folder, or else the one that all share', async () => {
    const { node, authority } = certificates;
    for (const [name, text] of [
      ['ca_cert.pem', authority.cert],
      ['test_cert.pem', node.cert],
      ['test_key.pem', node.key],
      ['10.0.0.1_4000_cert.pem', `${node.cert}${authority.cert}`],
      ['10.0.0.1_4000_key.pem', node.key],
    ] as const)
      await writeFile(at(name), text);
    assert.deepEqual(await loadNodeIdentity(folder, '10.0.0.1:4000'), {
      cert: `${node.cert}${authority.cert}`,
      key: node.key,
      ca: authority.cert,
    });
    for (const nodeId of ['worker-1', 'ca', undefined])
      assert.equal((await loadNodeIdentity(folder, nodeId)).cert, node.cert);
  });

  it('of a node takes the files of a Kubernetes secret, unless the node has a certificate of its own', async () => {
    const { node, authority } = certificates;
    const secret = await mkdtemp(join(folder, 'secret-'));
    const files = { 'tls.crt': node.cert, 'tls.key': node.key, 'ca.crt': authority.cert };
    for (const [name, text] of Object.entries(files)) await writeFile(join(secret, name), text);
    assert.deepEqual(await loadNodeIdentity(secret, 'worker-1'), {
      cert: node.cert,
      key: node.key,
      ca: authority.cert,
    });
    const own = {
      'worker-1_cert.pem': `${node.cert}${authority.cert}`,
      'worker-1_key.pem': node.key,
      'ca_cert.pem': authority.cert,
    };
    for (const [name, text] of Object.entries(own)) await writeFile(join(secret, name), text);
    assert.equal((await loadNodeIdentity(secret, 'worker-1')).cert, `${node.cert}${authority.cert}`);
  });

  it('the error names the node if the folder has only the certificates of other nodes', async () => {
    const { node, authority } = certificates;
    const machine = await mkdtemp(join(folder, 'machine-'));
    const files = { 'gpu7_cert.pem': node.cert, 'gpu7_key.pem': node.key, 'ca_cert.pem': authority.cert };
    for (const [name, text] of Object.entries(files)) await writeFile(join(machine, name), text);
    await assert.rejects(loadNodeIdentity(machine, 'gpu7.example.org'), (error: RpcError) => {
      assert.equal(error.code, 'NOT_FOUND');
      assert.match(error.message, /The node gpu7\.example\.org has no certificate.*certs --node gpu7\.example\.org$/);
      assert.doesNotMatch(error.message, /test_cert/);
      return true;
    });
    assert.equal((await loadNodeIdentity(machine, 'gpu7')).cert, node.cert);
  });

  it('the error advises development certificates if the folder has no certificate authority', async () => {
    await assert.rejects(loadNodeIdentity(at('nowhere'), 'gpu7'), /npx rpcnet certs --out certs$/);
  });

  const mistakes = [
    {
      files: ['missing.pem', 'key.pem'],
      code: 'NOT_FOUND',
      message: /File not found: .*missing\.pem; create certificates with: npx rpcnet certs/,
    },
    { files: ['cert.pem', 'text.pem'], code: 'INVALID_ARGUMENT', message: /text\.pem contains no PEM private key/ },
    { files: ['text.pem', 'key.pem'], code: 'INVALID_ARGUMENT', message: /text\.pem contains no PEM certificate/ },
    {
      files: ['cert.pem', 'expired-key.pem'],
      code: 'INVALID_ARGUMENT',
      message: /expired-key\.pem does not belong to the certificate .*cert\.pem/,
    },
    {
      files: ['expired.pem', 'expired-key.pem'],
      code: 'FAILED_PRECONDITION',
      message: /expired\.pem \(CN=localhost\) expired on/,
    },
    {
      files: ['cert.pem', 'key.pem', 'text.pem'],
      code: 'INVALID_ARGUMENT',
      message: /text\.pem contains no PEM certificate/,
    },
    {
      files: ['cert.pem', 'key.pem', 'expired.pem'],
      code: 'FAILED_PRECONDITION',
      message: /expired\.pem .*expired on/,
    },
    { files: ['.', 'key.pem'], code: 'INVALID_ARGUMENT', message: /Cannot read / },
  ] as const;
  for (const { files, code, message } of mistakes) {
    it(`fails with ${code} for ${files.join(', ')}`, async () => {
      await assert.rejects(load(files[0], files[1], files[2]), (error) => {
        assert.ok(error instanceof RpcError);
        assert.equal(error.code, code);
        assert.match(error.message, message);
        return true;
      });
    });
  }

  it('fails with FAILED_PRECONDITION for a certificate that is not valid yet', async () => {
    const paths = { certPath: at('cert.pem'), keyPath: at('key.pem') };
    await assert.rejects(loadIdentity(paths, Date.now() - 86_400_000), /not valid before .*; check the clock/);
  });

  it('fails with PERMISSION_DENIED for a file that may not be read', {
    skip: process.getuid?.() === 0 && 'root may read everything',
  }, async () => {
    await writeFile(at('secret.pem'), certificates.node.key);
    await chmod(at('secret.pem'), 0o000);
    await assert.rejects(
      load('cert.pem', 'secret.pem'),
      (error) => error instanceof RpcError && error.code === 'PERMISSION_DENIED',
    );
  });
});
