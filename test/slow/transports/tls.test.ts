import { tlsTransport } from '../../../src/transports/tls/tls-transport.ts';
import { describeTransport } from '../../integration/transports/conformance.ts';
import { startEchoProcess } from '../../integration/transports/echo-process.ts';

describeTransport('tls', async () => ({
  transport: tlsTransport(),
  withoutTls: undefined,
  startRemoteEcho: (certificates) => startEchoProcess('tls', certificates),
}));
