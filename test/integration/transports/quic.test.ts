import assert from 'node:assert/strict';
import { afterEach, before, describe, it } from 'node:test';
import { quicTransport } from '../../../src/transports/quic/quic-transport.ts';
import { createIntermediateAuthority } from '../../support/test-certificates.ts';
import { type ConformanceSubject, connectOrEnd, TransportBench } from './conformance/bench.ts';
import { exchangeOne } from './conformance/exchange.ts';
import { describeTransport } from './conformance.ts';
import { startEchoProcess } from './echo-process.ts';

const subject = async (): Promise<ConformanceSubject> => ({
  transport: quicTransport(),
  withoutTls: undefined,
  startRemoteEcho: (certificates) => startEchoProcess('quic', certificates),
});

describeTransport('quic', subject);

describe('a chain of certificates over QUIC', () => {
  const bench = new TransportBench();
  before(() => bench.prepare(subject));
  afterEach(() => bench.closeAll());

  it('is searched only up to its fourth intermediate, by both sides', async () => {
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
