import assert from 'node:assert/strict';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { after, before, describe, it } from 'node:test';
import { rawMethod } from '../../../src/codecs/layout/method.ts';
import { Server } from '../../../src/node/server.ts';
import { startScenario } from '../../support/child-scenario.ts';
import type { ClientLifetimeInput, ClientLifetimeScenario } from '../../support/client-lifetime-process.ts';
import { createTestCertificates, type TestCertificates } from '../../support/test-certificates.ts';
import { HAS_QUIC, NEEDS_QUIC } from '../../support/transport-by-name.ts';

/** Each client lives in a process of its own, which must end by itself once the client is closed. */
describe('a closed client leaves nothing that keeps its process alive', () => {
  let certificates: TestCertificates;
  let server: Server;
  let address = '';
  const silent = createSocket('udp4');

  before(async () => {
    certificates = await createTestCertificates();
    const { cert, key } = certificates.node;
    server = new Server({ cert, key });
    server.registerRaw('Test.echo', (bytes) => bytes);
    server.registerRaw('Test.wait', () => new Promise(() => undefined));
    server.registerMethod({
      kind: 'serverStreaming',
      method: rawMethod('Test.ticks', 'serverStreaming'),
      async *handle(_request: Uint8Array, context) {
        yield Buffer.from('tick');
        await once(context.signal, 'abort');
      },
    });
    address = await server.listen('127.0.0.1:0');
    silent.bind(0, '127.0.0.1');
    await once(silent, 'listening');
  });
  after(async () => {
    silent.close();
    await server.close({ graceMs: 0 });
  });

  const run = async (scenario: ClientLifetimeScenario): Promise<unknown> => {
    const input: ClientLifetimeInput = {
      scenario,
      address,
      silentAddress: `127.0.0.1:${silent.address().port}`,
      ca: certificates.authority.cert,
      otherCa: certificates.otherAuthority.cert,
    };
    const child = startScenario('client-lifetime-process.ts', input);
    const message = (await child.nextMessage()) as {
      readonly outcome: unknown;
      readonly before: unknown;
      readonly after: unknown;
    };
    const { code, stderr } = await child.exit(3_000);
    assert.deepEqual([code, HAS_QUIC ? stderr : stderr.replace(/^.*QUIC.*\n/, '')], [0, '']);
    assert.deepEqual(message.after, message.before);
    return message.outcome;
  };

  const ends: readonly {
    readonly when: string;
    readonly scenario: ClientLifetimeScenario;
    readonly outcome: unknown;
  }[] = [
    { when: 'after a call', scenario: 'callAndClose', outcome: 'hello' },
    { when: 'with calls in flight', scenario: 'closeWithCallsInFlight', outcome: ['CANCELLED', 'CANCELLED'] },
    { when: 'while it connects', scenario: 'closeWhileConnecting', outcome: 'CANCELLED' },
    {
      when: 'while calls wait for a connection',
      scenario: 'closeWithCallsWaiting',
      outcome: ['CANCELLED', 'CANCELLED'],
    },
    { when: 'in the pause between two attempts', scenario: 'closeDuringPause', outcome: 'CANCELLED' },
    { when: 'after TLS refused it', scenario: 'closeAfterRefusal', outcome: 'UNAUTHENTICATED' },
  ];
  for (const { when, scenario, outcome } of ends) {
    // Over TCP, the silent port refuses at once.
    it(when, scenario === 'closeWhileConnecting' ? NEEDS_QUIC : {}, async () => {
      assert.deepEqual(await run(scenario), outcome);
    });
  }

  it('nor does one that was never connected, closed or not', async () => {
    assert.equal(await run('neverConnect'), 'idle');
  });

  it('and nine more clients of one address cost no thread and no socket', NEEDS_QUIC, async () => {
    const { before, during, answers } = (await run('openTenClients')) as Record<
      'before' | 'during' | 'answers',
      unknown
    >;
    assert.deepEqual(answers, ['kept']);
    assert.deepEqual(during, before);
  });
});
