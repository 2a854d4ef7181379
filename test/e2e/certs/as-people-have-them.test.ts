import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, describe, it } from 'node:test';
import { joinCluster } from '../../../src/node/join-cluster.ts';
import { loadIdentity } from '../../../src/transports/certs/load-identity.ts';
import { askWho, callOnce, SILENT, whoServer } from '../../integration/certs/one-call.ts';
import { OpenSslFolder, WITH_OPENSSL } from '../../support/openssl.ts';

describe('certificates as people have them', WITH_OPENSSL, () => {
  const folder = new OpenSslFolder();
  after(() => folder.remove());
  const ca = folder.selfSign('ca').cert;
  const NAMES = 'subjectAltName=DNS:localhost,URI:rpcnet:node:*\n';
  const good = folder.issue('good', NAMES);

  const FORMS: Record<string, (pem: string) => string | Buffer> = {
    'a byte order mark': (pem) => `\ufeff${pem}`,
    'a byte order mark, as bytes': (pem) => Buffer.from(`\ufeff${pem}`),
    'UTF-16': (pem) => Buffer.from(`\ufeff${pem}`, 'utf16le'),
    'UTF-16, big-endian': (pem) => Buffer.from(`\ufeff${pem}`, 'utf16le').swap16(),
    indentation: (pem) => pem.replace(/^/gm, '\t  '),
    'Windows line ends': (pem) => pem.replaceAll('\n', '\r\n'),
    'a literal \\n, in quotes': (pem) => JSON.stringify(pem),
    'spaces for line breaks': (pem) => pem.replaceAll('\n', ' '),
  };
  for (const [name, save] of Object.entries(FORMS)) {
    it(`PEM with ${name} gives the same result as clean PEM`, async () => {
      const identity = { cert: save(good.cert), key: save(good.key), ca: save(ca) };
      for (const transport of ['quic', 'tls'] as const)
        assert.equal(await callOnce({ ...identity, transport }, { ...identity, transport }), 'known');
      const paths = {
        certPath: join(folder.path, 'cert'),
        keyPath: join(folder.path, 'key'),
        caPath: join(folder.path, 'ca'),
      };
      for (const [part, pem] of Object.entries(identity)) writeFileSync(join(folder.path, part), pem);
      assert.deepEqual(await loadIdentity(paths), { ...good, ca });
    });
  }

  it('nodes with a byte order mark and a join token form a cluster', async () => {
    const identity = { cert: `\ufeff${good.cert}`, key: good.key, ca };
    const node = {
      identity,
      joinToken: 'a long secret',
      server: { logger: SILENT, clientAuth: 'none' },
      closeOnSignal: false,
    } as const;
    await using seed = await joinCluster(node);
    await using worker = await joinCluster({ ...node, seeds: [String(seed.server.address)] });
    assert.equal(worker.cluster.nodes().length, 2);
  });

  it('ca may be a list, as for node:tls', async () => {
    assert.equal(await callOnce(good, { ca: [folder.selfSign('other').cert, Buffer.from(ca)] as never }), 'anonymous');
  });

  it('a file of another format is named, with a command that mends it', async () => {
    folder.run('x509 -in good_cert.pem -outform der -out cert.der');
    folder.run('pkey -in good_key.pem -outform der -out key.der');
    folder.run('pkcs12 -export -in good_cert.pem -inkey good_key.pem -passout pass: -out both.p12');
    folder.run('pkey -in good_key.pem -aes256 -passout pass:secret -out locked.pem');
    folder.run('ec -in good_key.pem -aes256 -passout pass:secret -out traditional.pem');
    const cases = [
      ['cert', 'cert.der', /binary DER.*openssl (x509 .*)/, ''],
      ['key', 'key.der', /binary DER.*openssl (pkey .*)/, ''],
      ['cert', 'both.p12', /PKCS#12.*openssl (pkcs12 .*)/, '-passin pass:'],
      ['key', 'both.p12', /PKCS#12.*openssl (pkcs12 .*)/, '-passin pass:'],
      ['key', 'locked.pem', /passphrase; decrypt.*openssl (pkey .*)/, '-passin pass:secret'],
      ['key', 'traditional.pem', /passphrase; decrypt.*openssl (pkey .*)/, '-passin pass:secret'],
    ] as const;
    for (const [part, file, reason, password] of cases) {
      await assert.rejects(callOnce({ ...good, [part]: String(folder.read(file)) }, { ca }), reason);
      const error = await callOnce({ ...good, [part]: folder.read(file) }, { ca }).catch(String);
      const command = reason.exec(error)?.[1] ?? assert.fail(error);
      folder.run(`${command.replace('FILE', file)} ${password}`);
      assert.equal(await callOnce({ ...good, [part]: folder.read(command.split(' ').at(-1)!) }, { ca }), 'anonymous');
    }
  });

  it('other mix-ups are named', async () => {
    await assert.rejects(callOnce({ cert: good.key, key: good.cert }, {}), /"PRIVATE KEY".*not swapped/);
    await assert.rejects(callOnce({ ...good, cert: 'certs/test_cert.pem' }, {}), /it is a path/);
    await assert.rejects(callOnce({ ...good, cert: btoa(good.cert) }, {}), /base64 -d/);
    await assert.rejects(callOnce({ ...good, cert: good.cert.slice(0, 28) }, {}), /no matching END line/);
  });

  const forServers = folder.issue('servers', `${NAMES}extendedKeyUsage=serverAuth\n`);
  const forClients = folder.issue('clients', `${NAMES}extendedKeyUsage=clientAuth\n`);
  const nameless = folder.issue('nameless', 'basicConstraints=CA:FALSE\n');
  for (const transport of ['quic', 'tls', 'auto'] as const) {
    it(`a wrong purpose or a missing name is named over ${transport}`, async () => {
      await assert.rejects(
        callOnce({ ...good, ca, transport }, { ...forServers, ca, transport }),
        /client's certificate.*lacks clientAuth.*openssl/,
      );
      await assert.rejects(
        callOnce({ ...forClients, transport }, { ca, transport }),
        /server's certificate.*lacks serverAuth.*openssl/,
      );
      await assert.rejects(
        callOnce({ ...nameless, transport }, { ca, transport }),
        /common name does not count.*subjectAltName=DNS:localhost/,
      );
    });
  }

  const p521 = folder.issue('p521', NAMES, '-newkey ec -pkeyopt ec_paramgen_curve:secp521r1');
  const onlyForTls = { 'a P-521 key': p521, 'CA:TRUE': folder.issue('marked', `${NAMES}basicConstraints=CA:TRUE\n`) };
  for (const [name, identity] of Object.entries(onlyForTls)) {
    it(`a certificate with ${name}, which QUIC refuses, works by default on either side`, async () => {
      assert.equal(await callOnce(identity, { ca }), 'anonymous');
      assert.equal(await callOnce({ ...good, ca }, { ...identity, ca }), 'known');
    });
  }

  it('a client certificate without extensions works by default', async () => {
    assert.equal(await callOnce({ ...good, ca }, { ...folder.issue('bare', ''), ca }), 'known');
  });

  it('a renewed certificate that QUIC refuses is served over TLS, and the former one nowhere', async () => {
    await using server = whoServer(good);
    const address = await server.listen('127.0.0.1:0');
    await server.updateCertificate(p521);
    assert.equal(await askWho(address, { ca: p521.cert }), 'anonymous');
    await assert.rejects(askWho(address, { ca, transport: 'quic' }), { code: 'UNAVAILABLE' });
    await server.updateCertificate(good);
    assert.equal(await askWho(address, { ca, transport: 'quic' }), 'anonymous');
  });
});
