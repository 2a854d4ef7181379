import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { ModelPool, SERVER_KINDS } from '../../integration/models/pool.ts';
import { chatEvents } from '../../support/mock-model-server.ts';

const EVENTS = chatEvents({}, 'a').join('');

/** Starts a server that streams every response, and notes whether each connection was used before. */
async function start(t, kind) {
  const pool = new ModelPool(t, kind);
  await pool.gateway({ workers: { ejectWorkers: false } });
  const usedSockets = new Set();
  const scene = { pool, reuses: [], closesAfterStreams: false };
  function override(response) {
    const { socket } = response.req;
    scene.reuses.push(usedSockets.has(socket));
    if (scene.closesAfterStreams && usedSockets.has(socket)) return socket.destroy();
    usedSockets.add(socket);
    return response.writeHead(200, { 'content-type': 'text/event-stream' }).end(EVENTS);
  }
  await pool.server('a', { paths: ['default', '/jobs'] }, { override });
  return scene;
}

async function chat({ pool }): Promise<void> {
  const response = await pool.chat({ stream: true });
  assert.match(await response.text(), /\[DONE\]/);
}

async function chatUntilReused(scene): Promise<void> {
  while (!scene.reuses.at(-1)) {
    await sleep(50);
    await chat(scene);
  }
}

for (const kind of SERVER_KINDS)
  describe(`the connection to a model server (${kind})`, { concurrency: true, timeout: 60_000 }, () => {
    it('is kept after streamed chats, once the server has been seen to keep one open', async (t) => {
      const scene = await start(t, kind);
      await chatUntilReused(scene);
      assert.deepEqual(scene.reuses.slice(0, 3), [false, false, false]);
    });

    it('is no longer reused after the server has closed a kept one, and the chat is repeated', async (t) => {
      const scene = await start(t, kind);
      await chatUntilReused(scene);
      scene.closesAfterStreams = true;
      scene.reuses = [];
      while (!scene.reuses.includes(true)) await chat(scene);
      scene.reuses = [];
      await chat(scene);
      assert.deepEqual(scene.reuses, [false]);
    });

    it('of a chat is not passed on to a request for a path', async (t) => {
      const scene = await start(t, kind);
      await chatUntilReused(scene);
      await (await scene.pool.post('/jobs', {})).text();
      assert.equal(scene.reuses.at(-1), false);
    });

    it('is never kept after a stream on a path, whose requests may be unsafe to repeat', async (t) => {
      const scene = await start(t, kind);
      for (let left = 20; left > 0; left--) {
        await (await scene.pool.post('/jobs', {})).text();
        await sleep(100);
      }
      assert.deepEqual(scene.reuses, Array(20).fill(false));
    });
  });
