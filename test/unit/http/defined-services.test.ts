import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { HttpGateway } from '../../../src/http.ts';
import { defineService, stream } from '../../../src/index.ts';

describe('a service with schemas, over HTTP', () => {
  it('has the schemas of its outputs and errors applied once', async () => {
    const euros = z.number().transform((cents) => cents / 100);
    const shop = defineService(
      'Shop',
      { price: { output: euros, safe: true }, prices: { output: stream(euros), safe: true } },
      { error: euros },
    );
    async function* prices(): AsyncGenerator<number> {
      yield 1_950;
      throw shop.error(250);
    }
    const gateway = new HttpGateway(shop.implement({ price: () => 1_950, prices }));
    gateway.route('/price', shop.methods.price).route('/prices', shop.methods.prices);
    assert.equal(await (await get(gateway, '/price')).json(), 19.5);
    assert.match(await (await get(gateway, '/prices')).text(), /^data: 19\.5\n.*"details":2\.5/s);
  });

  it('answers 204 for undefined, and sends null for such an item', async () => {
    const output = z.string().optional();
    const shelf = defineService('Shelf', { find: { output, safe: true }, list: { output: stream(output), safe: true } });
    async function* list(): AsyncGenerator<undefined> {
      yield undefined;
    }
    const gateway = new HttpGateway(shelf.implement({ find: () => undefined, list }));
    gateway.route('/find', shelf.methods.find).route('/list', shelf.methods.list);
    assert.equal((await get(gateway, '/find')).status, 204);
    assert.match(await (await get(gateway, '/list')).text(), /^data: null\n/);
  });
});

function get(gateway: HttpGateway, path: string, lastEventId?: string): Promise<Response> {
  return gateway.fetch(
    new Request(`http://gateway${path}`, lastEventId === undefined ? {} : { headers: { 'last-event-id': lastEventId } }),
  );
}
