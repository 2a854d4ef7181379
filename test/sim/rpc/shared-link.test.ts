import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Client, rawMethod, Server } from '../../../src/index.ts';
import { TestNetwork } from '../../../src/testing.ts';
import { narrowLink } from '../../support/narrow-link.ts';

const CHUNK = Buffer.alloc(65_536);
const [download, upload, echo] = [
  rawMethod('Files.download', 'serverStreaming'),
  rawMethod('Files.upload', 'clientStreaming'),
  rawMethod('Files.echo', 'unary'),
];

function* endless() {
  for (;;) yield CHUNK;
}

/** One connection over a narrow link, on which `open` starts endless streams in `direction`. */
async function connect(direction, link) {
  const network = new TestNetwork();
  const { clock } = network;
  const transport = narrowLink(clock, link);
  const readers = [];
  const server = new Server({ cert: 'cert', key: 'key', transport, runtime: network.host('server') });
  server.registerMethod({ kind: 'serverStreaming', method: download, handle: endless });
  server.registerMethod({ kind: 'clientStreaming', method: upload, handle: (items) => readers.shift()(items) });
  server.registerMethod({ kind: 'unary', method: echo, handle: (request) => request });
  await network.run(server.listen('server:1'));
  const client = await network.run(Client.connect('server:1', { transport, runtime: network.host('client') }));

  /** `pauseMs` gets the number of chunks that were read, and returns how long the reader pauses. */
  function open(pauseMs = () => 0) {
    const stream = { chunks: 0 };
    const read = async (items) => {
      for await (const _ of items) {
        const ms = pauseMs(++stream.chunks);
        if (ms > 0) await new Promise((done) => clock.schedule(ms, done));
      }
    };
    if (direction === 'download') void read(client.stream(download, Buffer.alloc(0)));
    else {
      readers.push(read);
      void client.unary(upload, endless(), { timeoutMs: 0 });
    }
    return stream;
  }

  /** Returns the share of the link's bandwidth that each stream gets in the next `ms`. */
  async function shares(streams, ms) {
    const before = streams.map(({ chunks }) => chunks);
    await network.advance(ms);
    return streams.map(({ chunks }, index) => ((chunks - before[index]) * CHUNK.length) / (link.megabits * 125 * ms));
  }

  async function smallCallMs() {
    const startedAt = clock.now();
    assert.equal(String(await network.run(client.unary(echo, Buffer.from('hello')))), 'hello');
    return clock.now() - startedAt;
  }
  return { network, open, shares, smallCallMs };
}

/** Six pauses, as at a slow disk. After each pause, the reader gets a whole window at once. */
const pausesAtFirst = (chunks) => (chunks % 24 === 0 && chunks <= 144 ? 700 : 0);

function assertEqualShares(shares) {
  const total = shares.reduce((sum, share) => sum + share);
  assert.ok(total > 0.8 && shares.every((share) => Math.abs((share * shares.length) / total - 1) < 0.2), `${shares}`);
}

for (const direction of ['download', 'upload'])
  for (const usefulLanes of [1, 8])
    describe(`${direction}s on a narrow link with ${usefulLanes === 1 ? 'one lane' : 'several lanes'}`, () => {
      const slowLink = { roundTripMs: 20, megabits: 20, usefulLanes };

      it('share it equally after the first reader has paused', async () => {
        const { network, open, shares } = await connect(direction, slowLink);
        const first = open(pausesAtFirst);
        await network.advance(10_000);
        assertEqualShares(await shares([first, open()], 4_000));
      });

      it('delay a small call no longer after a reader has paused than beside a steady reader', async () => {
        const delays = [];
        for (const pauseMs of [undefined, pausesAtFirst]) {
          const { network, open, smallCallMs } = await connect(direction, slowLink);
          open(pauseMs);
          await network.advance(10_000);
          delays.push(await smallCallMs());
        }
        assert.ok(delays[0] <= 170 && delays[1] <= 170, `${delays}`);
      });

      it('leave a third of it to a newcomer while the first reader keeps pausing', async () => {
        const { network, open, shares } = await connect(direction, slowLink);
        open((chunks) => (chunks % 24 === 0 ? 300 : 0));
        await network.advance(10_000);
        const [share] = await shares([open()], 4_000);
        assert.ok(share > 1 / 3, `${share}`);
      });

      // On the second link, one stream alone wants to borrow more than its connection can lend.
      for (const [count, roundTripMs, megabits] of [
        [2, 100, 100],
        [3, 150, 200],
      ])
        it(`converge on ${count} equal shares of ${megabits} Mbit/s at ${roundTripMs} ms`, async () => {
          const { network, open, shares } = await connect(direction, { roundTripMs, megabits, usefulLanes });
          const streams = [];
          while (streams.length < count) {
            streams.push(open());
            await network.advance(15 * roundTripMs);
          }
          await network.advance(20 * roundTripMs);
          assertEqualShares(await shares(streams, 15 * roundTripMs));
        });

      it('lose no more than a tenth of their rate to a slow reader', async () => {
        const { network, open, shares } = await connect(direction, { roundTripMs: 150, megabits: 200, usefulLanes });
        const fast = open();
        await network.advance(1_500);
        const [alone] = await shares([fast], 1_500);
        open(() => 100);
        const [beside] = await shares([fast], 3_000);
        assert.ok(beside > 0.9 * alone, `${beside} against ${alone}`);
      });
    });
