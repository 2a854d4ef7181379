import assert from 'node:assert/strict';
import { after, describe, it } from 'node:test';
import { joinCluster } from '../../../src/node/join-cluster.ts';
import { Server } from '../../../src/node/server.ts';
import { askWho, callOnce, SILENT, whoServer } from '../../integration/certs/one-call.ts';
import { OpenSslFolder, WITH_OPENSSL } from '../../support/openssl.ts';

describe('the self-signed certificate of the tutorial', WITH_OPENSSL, () => {
  const folder = new OpenSslFolder();
  after(() => folder.remove());
  folder.run('req -x509 -newkey rsa:4096 -nodes -keyout test_key.pem -out test_cert.pem -days 365 -subj /CN=localhost');
  const shared = folder.pair('test');
  const ca = shared.cert;
  folder.run('req -x509 -key test_key.pem -out twin_cert.pem -days 364 -subj /CN=localhost');
  const others = [
    folder.selfSign('sameName'),
    folder.selfSign(
      'anyNode',
      '-addext subjectAltName=DNS:localhost,URI:rpcnet:node:* -addext basicConstraints=CA:FALSE',
    ),
    { cert: String(folder.read('twin_cert.pem')), key: shared.key },
  ];
  const refused = { code: 'UNAUTHENTICATED' };

  for (const transport of ['quic', 'tls', 'auto'] as const) {
    const server = { transport, logger: SILENT };
    const node = { server, closeOnSignal: false } as const;

    it(`is trusted as its own authority, or with none, over ${transport}`, async () => {
      assert.equal(
        await callOnce({ ...shared, transport }, { ca, transport, serverName: 'elsewhere.example' }),
        'anonymous',
      );
      assert.equal(await callOnce({ ...shared, transport }, { ...shared, transport }), 'known');
      assert.equal(await callOnce({ ...shared, transport, clientAuth: 'require' }, { ...shared, transport }), 'known');
      assert.equal(
        await callOnce({ ...shared, ca, transport, clientAuth: 'require' }, { ...shared, ca, transport }),
        'known',
      );
    });

    it(`is trusted whatever purposes it lists, over ${transport}`, async () => {
      const own = folder.selfSign('purpose', '-addext extendedKeyUsage=serverAuth -addext keyUsage=digitalSignature');
      assert.equal(await callOnce({ ...own, transport, clientAuth: 'require' }, { ...own, transport }), 'known');
    });

    it(`lets no other self-signed certificate in, over ${transport}`, async () => {
      for (const other of others) {
        await assert.rejects(callOnce({ ...other, transport }, { ca, transport }), refused);
        await assert.rejects(callOnce({ ...other, transport }, { ...shared, transport }), refused);
        await assert.rejects(
          callOnce({ ...shared, transport, clientAuth: 'require' }, { ...other, ca, transport }),
          refused,
        );
        await assert.rejects(callOnce({ ...shared, ca, transport }, { ...other, ca, transport }), refused);
        assert.equal(await callOnce({ ...shared, transport }, { ...other, ca, transport }), 'anonymous');
      }
    });

    it(`makes its holders nodes, and lets others call but not join, over ${transport}`, async () => {
      const warnings: string[] = [];
      const logger = { ...SILENT, warn: (message: string) => void warnings.push(message) };
      await using seed = await joinCluster({
        ...node,
        identity: folder.path,
        nodeId: 'seed',
        server: { transport, logger },
      });
      seed.server.registerRaw('who', () => Buffer.from('served'));
      const seeds = [String(seed.server.address)];
      await using _worker = await joinCluster({ ...node, identity: shared, nodeId: 'worker', seeds });
      await using plain = new Server({ ...shared, ...server });
      await plain.listen('127.0.0.1:0');
      await plain.enableCluster({ nodeId: 'plain', seeds });
      assert.equal(await askWho(String(seed.server.address), { ca, transport }), 'served');
      for (const identity of others)
        await assert.rejects(joinCluster({ ...node, identity, tls: { ca }, seeds }), refused);
      const names = seed.cluster.nodes().map(({ nodeId }) => nodeId);
      assert.deepEqual(names.sort(), ['plain', 'seed', 'worker']);
      assert.equal(
        warnings.filter((line) => /self-signed: anyone who has its key can be any node/.test(line)).length,
        1,
      );
    });

    it(`does not let another one join a server that has no ca, over ${transport}`, async () => {
      await using seed = new Server({ ...shared, ...server });
      const seeds = [await seed.listen('127.0.0.1:0')];
      await seed.enableCluster();
      for (const identity of others)
        await assert.rejects(joinCluster({ ...node, identity, tls: { ca }, seeds }), { code: 'PERMISSION_DENIED' });
    });
  }

  it('keeps clients without the key out where a join token or a name makes the nodes', async () => {
    const named = others[1]!;
    for (const [identity, more] of [
      [shared, { joinToken: 'a long secret' }],
      [named, {}],
    ] as const) {
      await using node = await joinCluster({ identity, ...more, server: { logger: SILENT }, closeOnSignal: false });
      await assert.rejects(askWho(String(node.server.address), { ca: identity.cert }), refused);
    }
  });

  it('does not replace a join token', async () => {
    const node = { identity: shared, server: { logger: SILENT }, closeOnSignal: false } as const;
    await using seed = await joinCluster({ ...node, joinToken: 'a long secret' });
    await assert.rejects(joinCluster({ ...node, joinToken: 'a guess', seeds: [String(seed.server.address)] }), {
      code: 'PERMISSION_DENIED',
    });
  });

  it('makes no node of a pinned client where an authority issues the certificates', async () => {
    const authority = folder.selfSign('ca').cert;
    const node = { server: { logger: SILENT }, closeOnSignal: false } as const;
    const issued = folder.issue('node', 'subjectAltName=DNS:localhost,URI:rpcnet:node:*\n');
    await using seed = await joinCluster({ ...node, identity: { ...issued, ca: authority + ca } });
    const joining = joinCluster({
      ...node,
      identity: { ...shared, ca: authority },
      seeds: [String(seed.server.address)],
    });
    await assert.rejects(joining, { code: 'PERMISSION_DENIED' });
  });

  it('is not trusted after a server has replaced it', async () => {
    const renewed = others[0]!;
    await using server = whoServer({ ...shared, clientAuth: 'require' });
    const address = await server.listen('127.0.0.1:0');
    await server.updateCertificate(renewed);
    assert.equal(await askWho(address, renewed), 'known');
    await assert.rejects(askWho(address, { ...shared, ca: renewed.cert }), refused);
  });

  it('works with a join token on servers that ask for no certificate', async () => {
    const node = {
      identity: shared,
      joinToken: 'a long secret',
      server: { logger: SILENT, clientAuth: 'none' },
      closeOnSignal: false,
    } as const;
    await using seed = await joinCluster(node);
    await using worker = await joinCluster({ ...node, seeds: [String(seed.server.address)] });
    assert.equal(worker.cluster.nodes().length, 2);
  });
});
