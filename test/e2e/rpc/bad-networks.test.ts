import assert from 'node:assert/strict';
import { before, describe, it } from 'node:test';
import { setInterval } from 'node:timers/promises';
import { parseAddress } from '../../../src/base/util/address.ts';
import { rawMethod } from '../../../src/codecs/layout/method.ts';
import { Server } from '../../../src/node/server.ts';
import { Client } from '../../../src/rpc/client/client.ts';
import { seededRandom } from '../../../src/testing/fake-clock.ts';
import { quicTransport } from '../../../src/transports/quic/quic-transport.ts';
import { caseSeed, Dice } from '../../fuzz/dice.ts';
import { oneCall, SOAK_HANDLERS } from '../../soak/soak-load.ts';
import { createTrust, type Trust } from '../../support/cluster-nodes.ts';
import { NEEDS_QUIC } from '../../support/transport-by-name.ts';
import { startUdpProxy, type UdpProxy, type UdpProxyConditions } from '../../support/udp-proxy.ts';

const CALLS = 80;
const CALLERS = 16;
/** An IPv4 packet of 1,280 bytes without its headers. */
const SMALL_PATH_BYTES = 1_252;

/** Calls of all kinds, with streams and messages of up to 2 MB, on one QUIC connection. Each answer is compared with what it must be. */
describe('calls over QUIC stay correct', NEEDS_QUIC, () => {
  let trust: Trust;
  before(async () => {
    trust = await createTrust();
  });

  const callThrough = async (
    conditions: UdpProxyConditions,
    afterCall: (proxy: UdpProxy, calls: number) => void = () => undefined,
  ): Promise<void> => {
    const server = new Server({ ...trust, transport: quicTransport(), clientAuth: 'none' });
    for (const registration of SOAK_HANDLERS) server.registerMethod(registration);
    const { port } = parseAddress(await server.listen('127.0.0.1:0'))!;
    const proxy = await startUdpProxy(port, seededRandom(7), conditions);
    const client = await Client.connect(proxy.address, {
      ca: trust.ca,
      transport: quicTransport(),
      defaultTimeoutMs: 60_000,
    });
    const states: string[] = [];
    client.onStateChange(({ state }) => void states.push(state));
    try {
      let started = 0;
      let done = 0;
      const call = async (): Promise<void> => {
        while (started < CALLS) {
          await oneCall(client, new Dice(caseSeed(1, started++)));
          afterCall(proxy, ++done);
        }
      };
      await Promise.all(Array.from({ length: CALLERS }, call));
      assert.deepEqual(states, [], 'the first connection lasted');
    } finally {
      await client.close();
      await server.close({ graceMs: 0 });
      await proxy.close();
    }
  };

  it('where datagrams are lost, come twice and overtake each other', () =>
    callThrough({ loss: 0.03, duplicates: 0.05, delayMs: 1, jitterMs: 4 }));

  it('while the client moves to other addresses', () =>
    callThrough({ delayMs: 1 }, (proxy, calls) => {
      if (calls % 10 === 0) proxy.changePorts();
    }));

  it('when a client that only reads moves, and its old port is reported as closed', async (context) => {
    const method = rawMethod('Model.tokens', 'serverStreaming');
    await using server = new Server({ ...trust, transport: 'quic', clientAuth: 'none' });
    server.registerMethod({ kind: 'serverStreaming', method, handle: () => setInterval(100, Buffer.from('token')) });
    const proxy = await startUdpProxy(parseAddress(await server.listen('127.0.0.1:0'))!.port, seededRandom(7));
    context.after(() => proxy.close());
    await using client = await Client.connect(proxy.address, { ca: trust.ca, transport: 'quic' });
    const tokens = client.stream(method, Buffer.alloc(0));
    await tokens.next();
    // Between two tokens, so that no acknowledgment shows the new port.
    setTimeout(() => proxy.changePorts('closed'), 50);
    for (let count = 0; count < 3; count++) assert.equal((await tokens.next()).done, false);
  });

  it('where only packets of up to 1,280 bytes pass', () =>
    callThrough({ passes: ({ length }) => length <= SMALL_PATH_BYTES }));
});
