import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { RpcError } from '../../../src/base/errors/rpc-error.ts';
import { watchCertificateRenewals } from '../../../src/node/certificate-renewal.ts';
import type { Server } from '../../../src/node/server.ts';
import { TestNetwork } from '../../../src/testing.ts';
import { createDevelopmentAuthority } from '../../../src/transports/certs/development-certificates.ts';
import type { Identity } from '../../../src/transports/certs/load-identity.ts';
import { TestCluster } from '../../support/test-cluster.ts';

const FIRST: Identity = { cert: 'first', key: 'key', ca: 'ca' };

/** The check of a renewal includes a TLS handshake, which takes real time. */
async function untilInstalled(used: unknown[]) {
  for (let attempt = 0; attempt < 2_000 && used.length === 0; attempt++) await sleep(5);
}

describe('a server whose certificate files are renewed', () => {
  it('uses the new files within a minute, and keeps the previous certificate while they cannot be used', async () => {
    const network = new TestNetwork();
    const warnings: string[] = [];
    const silent = { debug: () => undefined, info: () => undefined, error: () => undefined };
    const logger = {
      ...silent,
      warn: (_: string, fields?: object) => void warnings.push(String(Object.values(fields ?? {}))),
    };
    let settings = FIRST;
    const updateCertificate = async (identity: Identity): Promise<void> => {
      settings = identity;
    };
    const server = {
      runtime: { ...network.host('a'), logger },
      get settings() {
        return settings;
      },
      updateCertificate,
    } as unknown as Server;

    let files: Identity | RpcError = { ...FIRST, ca: 'old and new ca' };
    const stop = watchCertificateRenewals(server, async () => {
      if (files instanceof RpcError) throw files;
      return files;
    });
    await network.advance(60_000);
    assert.deepEqual(settings, files);

    files = new RpcError('INVALID_ARGUMENT', 'half written');
    await network.advance(180_000);
    assert.deepEqual([settings.ca, warnings], ['old and new ca', ['half written']]);

    files = { cert: 'second', key: 'new key', ca: 'ca' };
    await network.advance(60_000);
    assert.equal(settings, files);

    await updateCertificate({ ...files, cert: 'from the application' });
    await network.advance(120_000);
    assert.equal(settings.cert, 'from the application');

    stop();
    files = FIRST;
    await network.advance(180_000);
    assert.equal(settings.cert, 'from the application');
  });

  it('does not install a certificate that names another node, or has expired', async () => {
    const network = new TestCluster();
    const { server } = await network.node('a');
    const authority = await createDevelopmentAuthority();
    const [foreign, own] = [await authority.issue({ nodeId: 'b' }), await authority.issue({ nodeId: 'a' })];
    const used: unknown[] = [];
    const { runtime, settings, cluster } = server;
    let files = foreign;
    watchCertificateRenewals(
      { runtime, settings, cluster, updateCertificate: async ({ cert }) => void used.push(cert) },
      async () => files,
    );
    await network.advance(61_000);
    assert.match(network.logs.join(), /cannot use the certificate files.*does not belong to node/);
    files = await authority.issue({ nodeId: 'a', nowMs: Date.UTC(2020, 0) });
    await network.advance(60_000);
    assert.match(network.logs.join(), /cannot use the certificate files.*is valid only from/);
    files = { ...own, ca: authority.cert };
    await network.advance(60_000);
    await untilInstalled(used);
    assert.deepEqual(used, [own.cert]);
  });

  it('does not install a certificate of another authority until that authority is in ca', async () => {
    const network = new TestCluster();
    const { runtime, settings, cluster } = (await network.node('a')).server;
    const identity = async (): Promise<Required<Identity>> => {
      const authority = await createDevelopmentAuthority();
      return { ...(await authority.issue({ nodeId: 'a' })), ca: authority.cert };
    };
    const [own, other] = [await identity(), await identity()];
    const used: unknown[] = [];
    let files = { ...other, cert: other.cert + own.ca, ca: own.ca };
    const server = { runtime, settings: { ...settings, ...own }, cluster };
    watchCertificateRenewals(
      { ...server, updateCertificate: async ({ cert }) => void used.push(cert) },
      async () => files,
    );
    await network.advance(61_000);
    assert.match(network.logs.join(), /cannot use the certificate files.*No authority in ca has issued/);
    files = { ...other, ca: own.ca + other.ca };
    await network.advance(60_000);
    await untilInstalled(used);
    assert.deepEqual(used, [other.cert]);
  });
});
