import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Client, rawMethod, Server } from '../../../src/index.ts';
import { TestNetwork } from '../../../src/testing.ts';

const [KIB, MIB] = [1_024, 1_048_576];
const ROUND_TRIP_MS = 100;
const CHUNK = Buffer.alloc(64 * KIB);
const EMPTY = Buffer.alloc(0);
const [download, upload, echo] = [
  rawMethod('Files.download', 'serverStreaming'),
  rawMethod('Files.upload', 'clientStreaming'),
  rawMethod('Files.echo', 'unary'),
];

/** A server on a link that carries 512 KiB in each round trip. `direction` says who receives the streams, and gets the `options`. */
async function start(direction, options = {}, { isRegisteredLate = false } = {}) {
  const network = new TestNetwork({ latencyMs: ROUND_TRIP_MS / 2 });
  const isUpload = direction === 'upload';
  const server = new Server({ cert: 'cert', key: 'key', runtime: network.host('server'), ...(isUpload && options) });
  const streams = [];
  function* send(stream) {
    for (; stream.sentBytes < stream.totalBytes; stream.sentBytes += CHUNK.length) yield CHUNK;
  }
  server.registerMethod({ kind: 'serverStreaming', method: download, handle: ([index]) => send(streams[index]) });
  server.registerMethod({ kind: 'unary', method: echo, handle: (request) => request });
  const registerUpload = () =>
    server.registerMethod({
      kind: 'clientStreaming',
      method: upload,
      handle: (items) => new Promise(() => streams.at(-1).onItems(items[Symbol.asyncIterator]())),
    });
  if (!isRegisteredLate) registerUpload();
  await network.run(server.listen('server:1'));
  const connect = () =>
    network.run(Client.connect('server:1', { runtime: network.host('client'), ...(!isUpload && options) }));
  const client = await connect();
  if (isRegisteredLate) registerUpload();

  async function open({ totalBytes = Number.POSITIVE_INFINITY, through = client } = {}) {
    const stream = { totalBytes, sentBytes: 0, readBytes: 0 };
    streams.push(stream);
    const stop = new AbortController();
    const callOptions = { timeoutMs: 0, signal: stop.signal };
    const items = isUpload
      ? await network.run(
          new Promise((onItems) => {
            stream.onItems = onItems;
            through.unary(upload, send(stream), callOptions).catch(() => {});
          }),
        )
      : through.stream(download, Buffer.of(streams.length - 1), callOptions);
    /** Reads so many bytes, and returns how many round trips that took. */
    async function read(bytes, pauseMs = 0) {
      const startedAt = network.clock.now();
      const loop = async () => {
        for (
          const end = stream.readBytes + bytes;
          stream.readBytes < end;
          stream.readBytes += (await items.next()).value.length
        )
          if (pauseMs > 0) await new Promise((done) => network.clock.schedule(pauseMs, done));
      };
      await network.run(loop());
      return (network.clock.now() - startedAt) / ROUND_TRIP_MS;
    }
    /** Stops reading, and returns how far the sender then gets ahead. That includes the chunks that wait for credit. */
    async function stall() {
      await network.advance(10 * ROUND_TRIP_MS);
      return stream.sentBytes - stream.readBytes;
    }
    const cancel = () => {
      stop.abort();
      return network.advance(2 * ROUND_TRIP_MS);
    };
    return { read, stall, cancel };
  }

  /** Opens a stream whose reader keeps up for 6 MiB. Returns it with the bytes that are unread when the reader then stalls. */
  async function growAndStall(streamOptions) {
    const stream = await open(streamOptions);
    await stream.read(6 * MIB);
    return { ...stream, unreadBytes: await stream.stall() };
  }
  return { network, client, connect, open, growAndStall };
}

const isInitialWindow = (unreadBytes) => unreadBytes <= 384 * KIB;
/** With this, the streams of a connection can borrow less than one stream wants. */
const SMALL_LOANS = { tuning: { connectionCreditBytes: 768 * KIB } };
const isLargestWindow = (unreadBytes) => unreadBytes >= 960 * KIB && unreadBytes <= 1_152 * KIB;

for (const direction of ['download', 'upload'])
  describe(`the flow-control window of a stream (${direction})`, () => {
    it('grows within a few round trips until it fills the link, and no further than twice that', async () => {
      const stream = await (await start(direction)).open();
      const roundTrips = [await stream.read(2 * MIB), await stream.read(10 * MIB)];
      assert.ok(roundTrips[0] <= 8 && roundTrips[1] <= 21, `${roundTrips}`);
      assert.ok((await stream.stall()) <= 1.5 * MIB);
    });

    for (const callCreditBytes of [256 * KIB, 128 * KIB])
      it(`stays at a callCreditBytes of ${callCreditBytes} that the program has set`, async () => {
        const stream = await (await start(direction, { tuning: { callCreditBytes } })).open();
        await stream.read(2 * MIB);
        assert.ok((await stream.stall()) <= callCreditBytes + 128 * KIB);
      });

    it('does not grow for a reader that is slower than the initial window allows', async () => {
      const stream = await (await start(direction)).open();
      await stream.read(2 * MIB, 2 * ROUND_TRIP_MS);
      assert.ok(isInitialWindow(await stream.stall()));
    });

    it('grows by at most connectionCreditBytes, together with the other streams of its connection', async () => {
      const { growAndStall } = await start(direction, SMALL_LOANS);
      const [first, second] = [await growAndStall(), await growAndStall()];
      assert.ok(
        isLargestWindow(first.unreadBytes) && isInitialWindow(second.unreadBytes),
        `${first.unreadBytes}, ${second.unreadBytes}`,
      );
    });

    it('can grow again after a stream that had grown was cancelled', async () => {
      const { growAndStall } = await start(direction, SMALL_LOANS);
      for (let round = 0; round < 3; round++) {
        const stream = await growAndStall();
        assert.ok(isLargestWindow(stream.unreadBytes), `${stream.unreadBytes}`);
        await stream.cancel();
      }
    });

    it('is not lent to another stream while the messages of a stream that has ended are unread', async () => {
      const { growAndStall } = await start(direction, SMALL_LOANS);
      const ended = await growAndStall({ totalBytes: 7 * MIB });
      const during = await growAndStall();
      await during.cancel();
      await ended.read(MIB);
      const after = await growAndStall();
      assert.ok(
        isInitialWindow(during.unreadBytes) && isLargestWindow(after.unreadBytes),
        `${during.unreadBytes}, ${after.unreadBytes}`,
      );
    });

    it("leaves no credit behind, so later unread streams stay within the connection's window", async () => {
      const { open } = await start(direction, { tuning: { connectionCreditBytes: 2 * MIB } });
      const grown = await open({ totalBytes: 6 * MIB });
      await grown.read(6 * MIB);
      await grown.cancel();
      let unreadBytes = 0;
      for (let count = 0; count < 16; count++) unreadBytes += await (await open()).stall();
      assert.ok(unreadBytes <= 2 * MIB, `${unreadBytes}`);
    });

    for (const unreadCount of [12, 16])
      it(`leaves other calls as much room as a fixed window does, beside ${unreadCount} unread streams`, async () => {
        const roundTripsOfEcho = async (options) => {
          const { network, client, open } = await start(direction, options);
          for (let count = 0; count < unreadCount; count++) {
            const stream = await open();
            await stream.read(count < 4 ? 6 * MIB : 64 * KIB);
            await stream.stall();
          }
          const startedAt = network.clock.now();
          assert.deepEqual(await network.run(client.unary(echo, EMPTY)), EMPTY);
          assert.equal((await network.run(client.unary(echo, Buffer.alloc(200 * KIB)))).length, 200 * KIB);
          return (network.clock.now() - startedAt) / ROUND_TRIP_MS;
        };
        const [grown, fixed] = [
          await roundTripsOfEcho(),
          await roundTripsOfEcho({ tuning: { callCreditBytes: 256 * KIB } }),
        ];
        assert.ok(grown <= fixed, `${grown} round trips against ${fixed}`);
      });
  });

describe('the windows of the uploads to a server', () => {
  it('grow also if the method was registered after the client had connected', async () => {
    const { growAndStall } = await start('upload', SMALL_LOANS, { isRegisteredLate: true });
    assert.ok(isLargestWindow((await growAndStall()).unreadBytes));
  });

  it('stop growing at a quarter of maxBufferedBytes, and grow again when connections have closed', async () => {
    const { network, connect, growAndStall } = await start('upload', { tuning: { maxBufferedBytes: 64 * MIB } });
    const [clients, unread] = [[], []];
    for (let count = 0; count < 9; count++) {
      clients.push(await connect());
      unread.push((await growAndStall({ through: clients.at(-1) })).unreadBytes);
    }
    assert.ok(unread[0] > MIB && isInitialWindow(unread[8]), `${unread}`);
    network.crash('client');
    await network.advance(60_000);
    assert.ok((await growAndStall({ through: await connect() })).unreadBytes > MIB);
  });
});
