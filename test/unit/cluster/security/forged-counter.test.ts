import assert from 'node:assert/strict';
import { createCipheriv, hkdfSync } from 'node:crypto';
import { describe, it } from 'node:test';
import { SwimDriver } from '../../../../src/cluster/links/swim-driver.ts';
import { GossipCipher } from '../../../../src/cluster/security/gossip-cipher.ts';
import { gossipKey } from '../../../../src/cluster/settings/keyring.ts';
import { startNodes } from '../../../support/test-nodes.ts';

describe('a forged datagram with a high counter', () => {
  for (const counter of [5_000n, 2n ** 64n - 1n])
    it(`of ${counter} costs a datagram or two, even if both nodes got one`, async (t) => {
      const received = t.mock.method(SwimDriver.prototype, 'handlePacket');
      const { network, nodes } = await startNodes(2, { gossipKey: SECRET });
      const latest = new Map(received.mock.calls.map((call) => [call.this as SwimDriver, call.arguments[0]]));
      assert.equal(latest.size, 2);
      for (const [driver, packet] of latest) driver.handlePacket(forge(packet, counter), 'stranger:2');
      await network.advance(60_000);
      for (const { cluster } of nodes) {
        const { replayed = 0 } = cluster.security.status().refusedDatagrams;
        assert.ok(replayed >= 1 && replayed <= 2, `${replayed} were dropped`);
        assert.equal(cluster.stats().counters.suspicionsRaised, 0);
      }
    });
});

describe('a counter notice', () => {
  it('changes nothing when a replay caused it', () => {
    const { sender, receiver, send } = pair();
    const old = send();
    for (let i = 0; i < 2_000; i++) receiver.open(send(), 0);
    assert.equal(sender.open(receiver.sealNotice(old) as Buffer, 0), 'notice');
    assert.deepEqual(sessionOf(send()), sessionOf(old));
    assert.equal(receiver.open(old, 0), 'replayed');
  });

  it('is not sent for a duplicate', () => {
    const { receiver, send } = pair();
    const packet = send();
    receiver.open(packet, 0);
    assert.equal(receiver.sealNotice(packet), undefined);
  });

  it('begins only one session, however often it arrives', () => {
    const { sender, receiver, send } = pair();
    receiver.open(forge(send(), 5_000n), 0);
    const notice = receiver.sealNotice(send()) as Buffer;
    sender.open(notice, 0);
    const packet = send();
    assert.equal(String(receiver.open(packet, 0)), 'news');
    sender.open(notice, 0);
    assert.deepEqual(sessionOf(send()), sessionOf(packet));
  });
});

function pair() {
  const [sender, receiver] = [new GossipCipher('default'), new GossipCipher('default')];
  for (const cipher of [sender, receiver]) cipher.use([gossipKey(SECRET)]);
  return { sender, receiver, send: () => sender.seal(Buffer.from('news')) as Buffer };
}

function sessionOf(packet: Uint8Array): Uint8Array {
  return packet.subarray(2, 10);
}

/** An empty datagram in the same session as `real`. */
function forge(real: Uint8Array, counter: bigint): Buffer {
  const header = Buffer.from(real.subarray(0, 18));
  header.writeBigUInt64LE(counter, 10);
  const key = hkdfSync(
    'sha256',
    SECRET,
    'default',
    Buffer.concat([Buffer.from('rpcnet gossip 1'), sessionOf(real)]),
    32,
  );
  const cipher = createCipheriv('aes-256-gcm', Buffer.from(key), Buffer.concat([Buffer.alloc(4), header.subarray(10)]));
  cipher.setAAD(Buffer.concat([header, Buffer.from('default')]));
  return Buffer.concat([header, cipher.final(), cipher.getAuthTag()]);
}

const SECRET = new Uint8Array(32).map((_, i) => i);
