import assert from 'node:assert/strict';
import { KeyObject, webcrypto } from 'node:crypto';
import { afterEach, before, describe, it } from 'node:test';
import tls from 'node:tls';
import { loadX509Library } from '../../../src/transports/certs/development-certificates.ts';
import { quicTransport } from '../../../src/transports/quic/quic-transport.ts';
import { createIntermediateAuthority } from '../../support/test-certificates.ts';
import { HAS_QUIC, NEEDS_QUIC } from '../../support/transport-by-name.ts';
import { type ConformanceSubject, connectOrEnd, TransportBench } from './conformance/bench.ts';
import { exchangeOne } from './conformance/exchange.ts';
import { describeTransport } from './conformance.ts';
import { startEchoProcess } from './echo-process.ts';

const subject = async (): Promise<ConformanceSubject> => ({
  transport: quicTransport(),
  withoutTls: undefined,
  startRemoteEcho: (certificates) => startEchoProcess('quic', certificates),
});

if (HAS_QUIC) describeTransport('quic', subject);

describe('certificates over QUIC', NEEDS_QUIC, () => {
  const bench = new TransportBench();
  before(() => bench.prepare(subject));
  afterEach(() => bench.closeAll());

  it('are refused by servers and clients if only TLS takes their key, and the port is free again', async () => {
    const x509 = await loadX509Library();
    const algorithm = { name: 'ECDSA', namedCurve: 'P-521', hash: 'SHA-512' };
    const keys = await webcrypto.subtle.generateKey(algorithm, true, ['sign', 'verify']);
    const cert = (await x509.X509CertificateGenerator.createSelfSigned({ keys, signingAlgorithm: algorithm })).toString(
      'pem',
    );
    const key = KeyObject.from(keys.privateKey).export({ type: 'pkcs8', format: 'pem' });
    const message = /Use a P-256, P-384, Ed25519 or RSA key, or set transport: 'tls'/;
    const listener = await bench.listen();
    const { address } = listener;
    await assert.rejects(bench.connect(address, { cert, key }), { code: 'FAILED_PRECONDITION', message });
    await listener.close();
    await assert.rejects(bench.listen({ address, cert, key }), { code: 'INVALID_ARGUMENT', message });
    await bench.listen({ address });
  });

  it('are trusted without ca if Node.js says that TLS trusts their authority', async (t) => {
    const { address } = await bench.listen();
    const newer = tls as { getCACertificates?: (() => string[]) | undefined };
    const { getCACertificates } = newer;
    newer.getCACertificates = () => [bench.certificates.authority.cert];
    t.after(() => Object.assign(newer, { getCACertificates }));
    await exchangeOne((await bench.connectAndWatch(address, { ca: undefined as never })).connection);
  });

  it('of localhost fit the address of a server that listens on all interfaces', async () => {
    const { address } = await bench.listen({ address: '0.0.0.0:0' });
    await exchangeOne((await bench.connectAndWatch(address)).connection);
  });

  it('are searched only up to the fourth intermediate of a chain, by both sides', async () => {
    const authority = await createIntermediateAuthority();
    const { cert, key } = await authority.issue();
    const after = (others: number) => ({
      cert: cert + bench.certificates.authority.cert.repeat(others) + authority.cert,
      key,
      ca: authority.rootCert,
    });
    const { address } = await bench.listen({ ...after(3), clientAuth: 'require' });
    await exchangeOne((await bench.connectAndWatch(address, after(3))).connection);
    await assert.rejects(connectOrEnd(bench.connect(address, after(4))), { code: 'UNAUTHENTICATED' });
    await assert.rejects(bench.connect((await bench.listen(after(4))).address, after(3)), { code: 'UNAUTHENTICATED' });
  });
});
