// Runs examples/checkout through closed tabs, kills and outages, and then compares its books.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { describe, it, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { needs } from '../shell.ts';
import { audit, type Books, paidOrders, REFUNDED_MAIL, readBooks, SHIPPED_MAIL } from './audit.ts';
import { type Order, Shop } from './shop.ts';

const ORDERS = ['orders-1', 'orders-2'];
const SLOW = { timeout: 480_000 };
const LONGER_THAN_WAIT_FOR_WORKER_MS = 13_000;

// These tests mostly wait for takeovers and pauses, so they run at the same time.
describe('the books of examples/checkout', { ...needs('redis-server'), concurrency: true }, () => {
  it('agree after closed tabs, a kill of each process, a restart of Redis and a mail outage', SLOW, async (t) => {
    const shop = await Shop.create(t);
    await shop.start(['gateway', ...ORDERS, 'payments', 'shipping', 'mail']);
    const customers = createCustomers(shop);
    // Each fault comes while the orders of a rush are at different steps.
    const beginRush = async () => {
      const count = async () => paidOrders(await readBooks(shop.redis)).length;
      const before = await count();
      customers.arrive();
      await shop.until('further sales', async () => (await count()) >= before + 5);
    };

    for (const name of [...ORDERS, 'payments', 'shipping', 'gateway']) {
      await beginRush();
      await shop.kill([name]);
      await shop.start([name]);
    }
    await beginRush();
    await shop.redis.kill();
    await shop.redis.start();
    await beginRush();
    await shop.kill(['mail']);
    await beginRush();
    await shop.until('a failure of onEnd', () => /onEnd has failed.*MailService/.test(shop.printed));
    await shop.start(['mail']);
    const { orders, closedTabs } = await customers.finish();

    // Until here, no customer has come back to a closed tab.
    await shop.until('books that agree', async () => audit(await shop.settledBooks()).length === 0);
    const outcomes = [];
    for (const order of orders) outcomes.push(await shop.place(order));
    const books = await shop.settledBooks();
    assert.deepEqual(audit(books), []);
    for (const { id, parcel, details } of outcomes) {
      if (parcel !== undefined) assert.equal(books.parcels[id].parcel, parcel);
      if (details?.kind === 'undeliverable') assert.ok(id in books.refunds);
      if (details?.kind === 'declined') assert.equal(books.charges[id]?.receipt, undefined);
    }
    const kinds = new Set(outcomes.map(({ parcel, details }) => (parcel ? 'shipped' : details?.kind)));
    for (const kind of ['shipped', 'undeliverable', 'declined']) assert.ok(kinds.has(kind), `No order was ${kind}`);
    assert.ok(closedTabs > 0);
    t.diagnostic(`${orders.length} orders, ${paidOrders(books).length} paid, ${closedTabs} closed tabs`);
  });

  it('have a parcel after a long outage of a carrier that the orders have never reached', SLOW, async (t) => {
    const shop = await Shop.create(t);
    await shop.start(['gateway', 'orders', 'payments', 'mail']);
    const startCarrierLate = async () => {
      await shop.until('a charge', async () => paidOrders(await readBooks(shop.redis)).length > 0);
      await sleep(LONGER_THAN_WAIT_FOR_WORKER_MS);
      await shop.start(['shipping']);
    };
    const order = { key: 'a', city: 'Ely', cardToken: 'visa' };
    const [{ parcel, message }] = await Promise.all([shop.place(order), startCarrierLate()]);
    assert.ok(parcel, message);
    assert.deepEqual(audit(await shop.settledBooks()), []);
  });

  it('give a repeated step its first result, although it would be refused now', SLOW, async (t) => {
    const shop = await Shop.create(t);
    await shop.start(['gateway', 'payments', 'shipping', 'mail']);
    const order = { key: 'a', city: 'Atlantis', cardToken: 'expired' };
    const id = await shop.submit(order);
    // These entries stand for a first run, from the time before the bank and the carrier refused.
    await shop.redis.use((client) => client.hset('charges', id, JSON.stringify({ receipt: 'first' })));
    await shop.redis.use((client) => client.hset('parcels', id, JSON.stringify({ parcel: 'first' })));
    await shop.start(['orders']);
    assert.deepEqual(await shop.place(order), { id, receipt: 'first', parcel: 'first' });
  });

  it('have a mail and no refund for a job that has failed after its shipment', SLOW, async (t) => {
    const { id, books } = await failAfterShipment(t, await Shop.create(t));
    assert.deepEqual(audit(books), []);
    assert.deepEqual(books.refunds, {});
    assert.equal(books.mails[id].text, SHIPPED_MAIL);
  });

  it('disagree if onEnd refunds without asking the carrier', SLOW, async (t) => {
    const shop = await Shop.create(t);
    shop.edit('orders.ts', ' || !(await shipping.cancel(id))', '');
    const { id, books } = await failAfterShipment(t, shop);
    assert.deepEqual(audit(books), [`${id}: shipped and refunded`]);
  });
});

describe('the audit of the books', () => {
  const charge = { receipt: 'r', cardToken: 'visa', user: 'ada' };
  const parcel = { parcel: 'p' };
  const mail = { text: SHIPPED_MAIL, user: 'ada' };
  const shipped: Books = { charges: { a: charge }, refunds: {}, parcels: { a: parcel }, mails: { a: mail } };
  const refund = { refunds: { a: { receipt: 'r' } }, mails: { a: { ...mail, text: REFUNDED_MAIL } } };
  const twice = { charges: { a: charge, b: charge }, parcels: { a: parcel, b: parcel }, mails: { a: mail, b: mail } };

  for (const [fault, change] of [
    ['b: paid twice', twice],
    ['a: paid, and neither shipped nor refunded', { parcels: { a: {} } }],
    ['a: shipped and refunded', refund],
    ['a: without its mail', { mails: {} }],
    ['a: the wrong mail', { mails: refund.mails }],
    ['a: not paid, but shipped, refunded or announced', { charges: { a: {} } }],
  ]) {
    it(`reports "${fault}"`, () => assert.deepEqual(audit({ ...shipped, ...change }), [fault]));
  }

  it('accepts an order that is either shipped or refunded', () => {
    assert.deepEqual(audit(shipped), []);
    assert.deepEqual(audit({ ...shipped, ...refund, parcels: { a: {} } }), []);
  });
});

/** In each rush, 20 customers arrive within a second. Every third one closes the tab early. */
function createCustomers(shop: Shop) {
  const orders: Order[] = [];
  const visits: Promise<void>[] = [];
  const errors: unknown[] = [];
  let closedTabs = 0;

  async function visit(): Promise<void> {
    const index = orders.length;
    const order = {
      key: `${index}`,
      city: index % 5 === 1 ? 'Atlantis' : 'Ely',
      cardToken: `${index % 7 === 2 ? 'expired' : 'visa'}-${index}`,
    };
    orders.push(order);
    const tab = index % 3 === 0 ? AbortSignal.timeout(10 + ((index * 37) % 200)) : undefined;
    try {
      // Some customers click twice.
      await Promise.all(Array.from({ length: index % 4 === 0 ? 2 : 1 }, () => shop.place(order, tab)));
    } catch (error) {
      if (tab?.aborted) closedTabs++;
      else errors.push(error);
    }
  }

  return {
    arrive(): void {
      for (let delayMs = 0; delayMs < 1_000; delayMs += 50) visits.push(sleep(delayMs).then(visit));
    },
    async finish() {
      await Promise.all(visits);
      assert.deepEqual(errors, []);
      return { orders, closedTabs };
    },
  };
}

/** Places one order, and kills both replicas of the orders after each of its shipments, until its job is given up. */
async function failAfterShipment(t: TestContext, shop: Shop): Promise<{ id: string; books: Books }> {
  let kills = 0;
  let restarted = Promise.resolve();
  const booksUrl = await interceptShipments(t, shop, async () => {
    await restarted;
    await shop.kill(ORDERS);
    kills++;
    restarted = shop.start(ORDERS);
  });
  await Promise.all([
    shop.start(['gateway', ...ORDERS, 'payments', 'mail']),
    shop.start(['shipping'], `BOOKS_URL=${booksUrl}`),
  ]);

  const { id, code, details, message } = await shop.place({ key: 'a', city: 'Ely', cardToken: 'visa' });
  assert.deepEqual({ code, details }, { code: 'ABORTED', details: undefined }, message);
  t.diagnostic(`The job has failed after ${kills} kills`);
  await restarted;
  const books = await shop.settledBooks();
  assert.ok(books.parcels[id].parcel);
  return { id, books };
}

/**
 * Returns the URL of a proxy for the carrier's book. When Redis has stored a shipment, its reply waits for
 * `onShipment`, so the order's handler cannot have returned by then, however slow the machine is.
 */
async function interceptShipments(t: TestContext, shop: Shop, onShipment: () => Promise<void>): Promise<string> {
  const proxy = createServer((carrier) => {
    const redis = connect(shop.redis.port, '127.0.0.1');
    let isShipping = false;
    carrier.on('data', (command) => {
      isShipping ||= command.includes('"parcel"');
      redis.write(command);
    });
    const forwardReplies = async () => {
      for await (const reply of redis) {
        if (isShipping) {
          isShipping = false;
          await onShipment();
        }
        carrier.write(reply);
      }
    };
    carrier.on('error', () => carrier.destroy()).on('close', () => redis.destroy());
    forwardReplies().catch(() => carrier.destroy());
  });
  t.after(() => proxy.close());
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  return `redis://127.0.0.1:${proxy.address().port}`;
}
