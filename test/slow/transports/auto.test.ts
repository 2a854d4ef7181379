import { autoTransport } from '../../../src/transports/auto/auto-transport.ts';
import { describeTransport } from '../../integration/transports/conformance.ts';
import { startEchoProcess } from '../../integration/transports/echo-process.ts';

describeTransport('auto', async () => ({
  transport: autoTransport(),
  withoutTls: undefined,
  startRemoteEcho: (certificates) => startEchoProcess('auto', certificates),
}));
