import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ModelPool, SERVER_KINDS, until } from '../../integration/models/pool.ts';
import { readEvents } from '../../support/mock-model-server.ts';

const CLIENTS = 10;

for (const kind of SERVER_KINDS)
  describe(`chats that wait for one slot (${kind})`, () => {
    it('are served in their order of arrival while every client reads its stream to the end', async (t) => {
      const pool = new ModelPool(t, kind);
      const { node } = await pool.gateway();
      const server = await pool.server('s', { capacity: 1 });
      const waitingCalls = () => node.workers.stats().waitingCalls;
      const chats = [];
      const send = (number) =>
        chats.push(pool.chat({ stream: true, number }).then(async (response) => readEvents(await response.text())));
      // Each stream goes on only when the queue is full again, so the order of arrival is known.
      let allowedCount = 0;
      server.onEvent = (index) => index === 1 && until(() => server.requests.length <= allowedCount);
      send(0);
      await until(() => server.requests.length === 1);
      for (let number = 1; number < 50; number++) {
        send(number);
        await until(() => waitingCalls() === Math.min(number, CLIENTS));
        if (number < CLIENTS) continue;
        allowedCount++;
        await until(() => server.requests.length > allowedCount);
      }
      allowedCount = Number.POSITIVE_INFINITY;
      assert.ok((await Promise.all(chats)).every(({ isDone }) => isDone));
      assert.deepEqual(
        server.requests.map(({ json }) => json.number),
        chats.map((_, number) => number),
      );
    });
  });
