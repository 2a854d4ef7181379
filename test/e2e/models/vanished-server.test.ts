import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { connect } from 'node:net';
import { describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { exposeServer } from '../../../src/models.ts';
import { ModelPool, SERVER_KINDS, until } from '../../integration/models/pool.ts';

const PROGRAM = `
  const server = http.createServer((request, response) => {
    response.setHeader('content-type', 'application/json');
    response.end(JSON.stringify({ id: 'remote', data: [{ id: 'smol' }], choices: [] }));
  }).listen(0, '127.0.0.1', 1, () => process.send(server.address().port));
`;

/** A stopped process with a full accept queue makes Linux drop new connections, as a vanished machine does. */
async function start(t, kind) {
  const child = spawn(process.execPath, ['-e', PROGRAM], { stdio: ['ignore', 'ignore', 'inherit', 'ipc'] });
  t.after(() => child.kill('SIGKILL'));
  const [port] = await once(child, 'message');
  const [pool, url] = [new ModelPool(t, kind, 'lan'), `http://127.0.0.1:${port}`];
  await pool.gateway(kind === 'direct' ? { servers: [url] } : {});
  if (kind === 'exposed') await pool.ready(exposeServer(url, pool.options));
  async function vanish() {
    child.kill('SIGSTOP');
    await sleep(100);
    for (let count = 0; count < 4; count++)
      connect(port, '127.0.0.1')
        .on('error', () => {})
        .unref();
    await sleep(100);
  }
  let count = 0;
  async function chat() {
    const response = await pool.chat(
      { messages: [{ role: 'user', content: `${count++}` }] },
      { signal: AbortSignal.timeout(60_000) },
    );
    return `${response.status} ${(await response.json()).id === 'remote' ? 'remote' : 'other'}`;
  }
  const chats = async () => new Set(await Promise.all(Array.from({ length: 8 }, chat)));
  return { pool, vanish, chat, chats, recover: () => child.kill('SIGCONT') };
}

describe('a model server that accepts no connections', {
  skip: process.platform !== 'linux',
  concurrency: true,
}, () => {
  for (const kind of SERVER_KINDS) {
    it(`loses its new chats to another server, and gets chats again when it is back: ${kind}`, async (t) => {
      const { pool, vanish, chats, recover } = await start(t, kind);
      await pool.server('other');
      await vanish();
      assert.deepEqual([...(await chats())], ['200 other']);
      recover();
      await until(async () => (await chats()).has('200 remote'));
    });

    it(`still gets its chat if it is the only server: ${kind}`, async (t) => {
      const { vanish, chat, recover } = await start(t, kind);
      await vanish();
      assert.equal((await Promise.all([chat(), sleep(14_000).then(recover)]))[0], '200 remote');
    });
  }

  it('keeps a chat that the other server has failed', async (t) => {
    const { pool, vanish, chat, recover } = await start(t, 'direct');
    await pool.server('other', {}, { override: (response) => response.writeHead(500).end('{}') });
    await vanish();
    assert.equal((await Promise.all([chat(), sleep(10_000).then(recover)]))[0], '200 remote');
  });

  for (const status of [429, 500, 503])
    it(`loses a chat to the server that has responded to it with ${status} before`, async (t) => {
      const { pool, vanish, chat } = await start(t, 'direct');
      const other = await pool.server('other');
      other.override = (response) => {
        other.override = undefined;
        response.writeHead(status).end('{}');
      };
      await vanish();
      assert.equal(await chat(), '200 other');
    });

  it('loses the chats that were written to its idle connections', async (t) => {
    const { pool, vanish, chat, chats } = await start(t, 'direct');
    for (let round = 0; round < 8; round++) await chat().then(() => sleep(300));
    await pool.server('other');
    await vanish();
    assert.deepEqual([...(await chats())], ['200 other']);
  });
});
