import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { issue } from '../../support/company-issuer.ts';
import { available, NEEDS_QUIC } from '../../support/transport-by-name.ts';
import { askWho, callOnce, SILENT, whoServer } from './one-call.ts';

const root = await issue('root');
const { cert, key } = await issue('server', { by: root });
const pinned = await issue('partner', { by: await issue('partner root') });
const NON_SIGNERS = {
  'a pinned certificate': pinned,
  'an expired authority': await issue('former', { validMs: -60_000 }),
};
const REFUSED = { code: 'UNAUTHENTICATED' };

describe('the certificates in ca', () => {
  for (const transport of available('quic', 'tls')) {
    const common = { transport, logger: SILENT };

    for (const [kind, by] of Object.entries(NON_SIGNERS)) {
      it(`do not let ${kind} sign a server over ${transport}`, async () => {
        const server = await issue('other', { by });
        await assert.rejects(callOnce({ cert: server.own, key: server.key }, { ...common, ca: by.own }), REFUSED);
      });

      it(`do not let ${kind} sign a client over ${transport}`, async () => {
        const client = await issue('other', { by });
        const options = { ...common, cert: client.own, key: client.key, ca: root.ca };
        await assert.rejects(callOnce({ cert, key, ca: by.own, clientAuth: 'require' }, options), REFUSED);
      });
    }

    it(`pin both peers without any authority over ${transport}`, async () => {
      const options = { ...common, cert: pinned.own, key: pinned.key, ca: cert };
      assert.equal(await callOnce({ cert, key, ca: pinned.own, clientAuth: 'require' }, options), 'known');
    });
  }

  it('stop signing over QUIC when they expire while the server runs', NEEDS_QUIC, async () => {
    const former = await issue('former', { validMs: 2_000 });
    await using server = whoServer({ cert, key, ca: former.own + root.own, clientAuth: 'require' });
    const address = await server.listen('127.0.0.1:0');
    const callAs = async (by) =>
      askWho(address, { ...(await issue('client', { by })), ca: root.ca, transport: 'quic', logger: SILENT });
    await sleep(2_100);
    assert.equal(await callAs(root), 'known');
    await assert.rejects(callAs(former), REFUSED);
  });

  it('stop signing over QUIC when the clock jumps past their expiry', NEEDS_QUIC, async (t) => {
    const former = await issue('former', { validMs: 600_000 });
    await using server = whoServer({ cert, key, ca: former.own, clientAuth: 'require' });
    const address = await server.listen('127.0.0.1:0');
    const options = { ...(await issue('client', { by: former })), ca: root.ca, transport: 'quic', logger: SILENT };
    const later = Date.now() + 700_000;
    t.mock.method(Date, 'now', () => later);
    await assert.rejects(askWho(address, options));
    await assert.rejects(askWho(address, options), REFUSED);
  });
});
