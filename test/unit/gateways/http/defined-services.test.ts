import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import { HttpGateway } from '../../../../src/http.ts';
import { defineService, RpcError, stream } from '../../../../src/index.ts';
import { TestNetwork } from '../../../../src/testing.ts';
import { startPair } from '../../../support/test-pair.ts';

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
    gateway.route('/refused', shop.methods.price, () => Promise.reject(shop.error(250)));
    assert.match(await (await get(gateway, '/refused')).text(), /"details":2\.5/);
  });

  it('follows the headers of a quiet stream with a comment, because Firefox waits for a first byte', async () => {
    const news = defineService('News', { watch: { output: stream(z.string()), safe: true } });
    const network = new TestNetwork();
    async function* watch() {
      yield await new Promise((resolve) => network.clock.schedule(5_000, () => resolve('late')));
    }
    const gateway = new HttpGateway(news.implement({ watch }), { runtime: network.host('gateway') }).route(
      '/watch',
      news.methods.watch,
    );
    const response = await network.run(get(gateway, '/watch'));
    assert.match(await network.run(response.text()), /^: .*\n\ndata: "late"\n\nevent: end/u);
  });

  it('sends of an error from chooseOptions only what its schema lets through', async () => {
    const shop = defineService('Shop', { buy: { safe: true } }, { error: z.object({ reason: z.string() }) });
    const row = { reason: 'banned', passwordHash: 'secret' };
    const gateway = new HttpGateway(shop.implement({ buy: () => undefined })).route('/buy', shop.methods.buy, () =>
      Promise.reject(shop.error(row)),
    );
    assert.match(await (await get(gateway, '/buy')).text(), /"details":\{"reason":"banned"\}/);
  });

  it('hides the error of a call that chooseOptions makes', async () => {
    const shop = defineService('Shop', { buy: { safe: true } });
    const { network, client } = await startPair([
      {
        kind: 'unary',
        method: rawMethod('Auth.check'),
        handle: () => Promise.reject(new RpcError('PERMISSION_DENIED', 'secret')),
      },
    ]);
    const gateway = new HttpGateway(shop.implement({ buy: () => undefined }), { runtime: network.host('gateway') });
    gateway.route('/buy', shop.methods.buy, () => client.callRaw('Auth.check', Buffer.alloc(0)).then(() => ({})));
    const response = await network.run(get(gateway, '/buy'));
    assert.equal(response.status, 500);
    assert.doesNotMatch(await response.text(), /secret/);
  });

  it('answers 204 for undefined, and sends null for such an item', async () => {
    const output = z.string().optional();
    const shelf = defineService('Shelf', {
      find: { output, safe: true },
      list: { output: stream(output), safe: true },
    });
    async function* list(): AsyncGenerator<undefined> {
      yield undefined;
    }
    const gateway = new HttpGateway(shelf.implement({ find: () => undefined, list }));
    gateway.route('/find', shelf.methods.find).route('/list', shelf.methods.list);
    assert.equal((await get(gateway, '/find')).status, 204);
    assert.match(await (await get(gateway, '/list')).text(), /^data: null\n/);
  });
});

describe('an EventSource that reconnects', () => {
  const line = z.object({ room: z.string(), number: z.int(), at: z.date() });
  const chat = defineService('Chat', {
    read: { input: z.object({ room: z.string(), skip: z.int().default(0) }), output: stream(line), safe: true },
  });

  /** Each call brings two of five lines, and breaks off. */
  async function* read({ room, skip }: { room: string; skip: number }): AsyncGenerator<z.infer<typeof line>> {
    for (let number = skip + 1; number <= Math.min(skip + 2, 5); number++) yield { room, number, at: new Date(0) };
    if (skip + 2 < 5) throw new RpcError('UNAVAILABLE', 'As planned');
  }

  const serving = (closedRoom?: string): HttpGateway =>
    new HttpGateway(chat.implement({ read })).route('/read', chat.methods.read, ({ request }) => {
      if (request.room === closedRoom) throw new RpcError('PERMISSION_DENIED', 'The room is closed');
      return { resume: (_, { room }, count) => ({ room, skip: count }) };
    });
  const firstId = async (path: string): Promise<string | undefined> =>
    /^id: (.*)/.exec(await (await get(serving(), path)).text())?.[1];

  it('gets each item once, also when its new call breaks off', async () => {
    const text = await (await get(serving(), '/read?room=a', await firstId('/read?room=a'))).text();
    assert.deepEqual(text.match(/(?<="number":)\d/g), ['2', '3', '4', '5']);
  });

  it('cannot get past chooseOptions with the id of another stream', async () => {
    assert.equal((await get(serving('secret'), '/read?room=a', await firstId('/read?room=secret'))).status, 403);
  });
});

function get(gateway: HttpGateway, path: string, lastEventId?: string): Promise<Response> {
  return gateway.fetch(
    new Request(
      `http://gateway${path}`,
      lastEventId === undefined ? {} : { headers: { 'last-event-id': lastEventId } },
    ),
  );
}
