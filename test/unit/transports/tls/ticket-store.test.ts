import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { TicketStore } from '../../../../src/transports/tls/ticket-store.ts';

const scope = { address: '127.0.0.1:1', serverName: 'localhost', alpn: 'test/1', identity: { ca: Buffer.from('ca') } };

const server = { certificate: undefined, validToMs: Number.POSITIVE_INFINITY, checkedAt: performance.now() };

describe('a store of session tickets', () => {
  it('keeps the latest ticket of a scope, until it is dropped', () => {
    const store = new TicketStore();
    const slot = store.cacheKey(scope);
    store.keep(slot, { ticket: Buffer.from('one'), server });
    store.keep(slot, { ticket: Buffer.from('two'), server });
    assert.equal(
      store.find(store.cacheKey({ ...scope, identity: { ca: Buffer.from('ca') } }))?.ticket.toString(),
      'two',
    );
    store.drop(slot);
    assert.equal(store.find(slot), undefined);
  });

  it('gives none after the certificate has expired, or an hour after it was checked, however often the session was resumed', (t) => {
    const store = new TicketStore();
    const slot = store.cacheKey(scope);
    store.keep(slot, { ticket: Buffer.from('one'), server: { ...server, validToMs: Date.now() - 1 } });
    assert.equal(store.find(slot), undefined);
    let now = 0;
    t.mock.method(performance, 'now', () => now);
    for (const minutes of [0, 25, 50]) {
      now = minutes * 60_000;
      store.keep(slot, { ticket: Buffer.from('two'), server: { ...server, checkedAt: 0 } });
      assert.notEqual(store.find(slot), undefined);
    }
    now = 60 * 60_000;
    assert.equal(store.find(slot), undefined);
  });

  const others = [
    { title: 'address', other: { ...scope, address: '127.0.0.1:2' } },
    { title: 'server name', other: { ...scope, serverName: 'elsewhere' } },
    { title: 'protocol', other: { ...scope, alpn: 'test/2' } },
    { title: 'ca', other: { ...scope, identity: { ca: Buffer.from('other') } } },
    { title: 'missing ca', other: { ...scope, identity: {} } },
    {
      title: 'certificate',
      other: { ...scope, identity: { ca: Buffer.from('ca'), cert: Buffer.from('cert'), key: Buffer.from('key') } },
    },
    { title: 'certificate in place of the ca', other: { ...scope, identity: { cert: Buffer.from('ca') } } },
  ];
  for (const { title, other } of others) {
    it(`gives none to another ${title}`, () => {
      const store = new TicketStore();
      store.keep(store.cacheKey(scope), { ticket: Buffer.from('one'), server });
      assert.equal(store.find(store.cacheKey(other)), undefined);
    });
  }

  it('forgets the oldest above 256', () => {
    const store = new TicketStore();
    const slots = Array.from({ length: 257 }, (_, port) => store.cacheKey({ ...scope, address: `127.0.0.1:${port}` }));
    for (const slot of slots) store.keep(slot, { ticket: Buffer.from(slot), server });
    assert.equal(store.find(slots[0]!), undefined);
    assert.equal(store.find(slots[1]!)?.ticket.toString(), slots[1]);
  });
});
