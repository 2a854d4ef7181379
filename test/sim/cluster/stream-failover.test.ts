import assert from 'node:assert/strict';
import { once } from 'node:events';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { defineService, stream } from '../../../src/index.ts';
import { Mesh } from '../../support/mesh.ts';
import { chatEvents, TOKENS } from '../../support/mock-model-server.ts';
import { VirtualModels } from '../../support/virtual-models.ts';

/** Each stream yields so many items, and then stays open. */
const Feed = defineService('Feed', {
  watch: { input: z.number(), output: stream(z.string()) },
  talk: { input: stream(z.number()), output: stream(z.string()) },
  convert: { input: [z.number(), stream(z.number())], output: stream(z.string()) },
});
const RESUME = { resume: (same) => same };
/** By then the cluster has declared a silent worker failed, and its connection has not timed out. */
const VERDICT_MS = 12_000;

async function start(workers = 'abc', { isPool = false, onRun = () => {} } = {}) {
  const mesh = await Mesh.start();
  const { network, runs } = mesh;
  function startWorker(nodeId, options = {}) {
    async function* watch(count, { signal }) {
      runs.push(nodeId);
      onRun(nodeId, network);
      yield* Array(count).fill(nodeId);
      await once(signal, 'abort');
    }
    async function* talk(counts, context) {
      for await (const count of counts) yield* watch(count, context);
    }
    const services = [Feed.implement({ watch, talk, convert: (count, _, context) => watch(count, context) })];
    return mesh.node(nodeId, { services, tags: { role: 'worker' }, ...options });
  }
  await mesh.node('other');
  for (const nodeId of workers) await startWorker(nodeId);
  const client = (isPool ? mesh.pool() : mesh.nodes.seed).client(Feed);
  const errors = [];
  async function read(...streams) {
    for (const items of streams)
      (async () => {
        for await (const _ of items);
      })().catch((error) => errors.push(error.message));
    await network.advance(1_000);
  }
  const isolate = (nodeId) =>
    network.partition(
      [nodeId],
      Object.keys(mesh.nodes).filter((other) => other !== nodeId),
    );
  return { mesh, network, runs, client, errors, read, isolate, startWorker };
}

describe('a stream whose machine vanishes', () => {
  const resumable = {
    'a stream with resume': (client) => client.watch(1, RESUME),
    'a stream with resumeFrom': (client) => client.watch(1, { resumeFrom: (same) => same }),
    'a stream before its first item': (client) => client.watch(0, RESUME),
    'a stream with affinity.ownerOf': (client) => client.watch(1, { ...RESUME, affinity: { ownerOf: 'key' } }),
    'a bidirectional stream': (client) => client.talk([1], RESUME),
    'an idempotent upload before its first item': (client) => client.talk([0], { ...RESUME, idempotent: true }),
    'an upload that resumeFrom opens again': (client) =>
      client.talk([0].values(), { resumeFrom: () => [0].values(), idempotent: true }),
    'an upload with parameters': (client) => client.convert(1, [1], RESUME),
  };
  for (const [name, open] of Object.entries(resumable))
    for (const isPool of [false, true])
      it(`moves within a second of the verdict: ${name}, from ${isPool ? 'createPool' : 'a node'}`, async () => {
        const { mesh, network, runs, client, errors, read } = await start('abc', { isPool });
        await read(open(client));
        network.crash(runs[0]);
        while (mesh.nodes.seed.cluster.node(runs[0]).state !== 'failed') await network.advance(50);
        assert.equal(runs.length, 1);
        await network.advance(950);
        assert.deepEqual([new Set(runs).size, errors], [2, []]);
      });

  const staying = {
    'it has no resume option': ['abc', (client) => client.watch(1)],
    'it is an upload that may not start again': ['abc', (client) => client.talk([0], RESUME)],
    'it names its worker': ['abc', (client) => client.watch(1, { ...RESUME, nodeId: 'a' })],
    'no other worker is ready': ['a', (client) => client.watch(1, RESUME)],
  };
  for (const [reason, [workers, open]] of Object.entries(staying))
    it(`stays, and survives if the machine returns, when ${reason}`, async () => {
      const { network, runs, client, errors, read, isolate } = await start(workers);
      await read(open(client));
      isolate(runs[0]);
      await network.advance(VERDICT_MS);
      network.heal();
      await network.advance(30_000);
      assert.deepEqual([runs.length, errors], [1, []]);
    });

  it('leaves the connection open for the calls that cannot resume', async () => {
    const { network, runs, client, errors, read, isolate } = await start();
    await read(client.watch(1, RESUME));
    await read(client.watch(1, { nodeId: runs[0] }));
    isolate(runs[0]);
    await network.advance(VERDICT_MS);
    network.heal();
    await network.advance(30_000);
    assert.deepEqual([runs.length, errors], [3, []]);
  });

  it('moves as soon as another worker is ready', async () => {
    const { network, runs, client, read, startWorker } = await start('a');
    await read(client.watch(1, RESUME));
    network.crash('a');
    await network.advance(VERDICT_MS);
    await startWorker('b');
    assert.deepEqual(runs, ['a', 'b']);
  });

  it('moves if its worker restarts on another machine', async () => {
    const { network, runs, client, read, startWorker } = await start('a');
    await read(client.watch(1, RESUME));
    network.crash('a');
    await startWorker('a', { runtime: network.host('spare'), listen: 'spare:1' });
    await network.advance(1_000);
    assert.deepEqual(runs, ['a', 'a']);
  });

  for (const isBack of [false, true])
    it(`survives a crash of its next worker ${isBack ? 'after' : 'before'} the first is back`, async () => {
      const { network, runs, client, errors, read, isolate } = await start();
      await read(client.watch(1, RESUME));
      isolate(runs[0]);
      await network.advance(VERDICT_MS);
      if (isBack) network.heal();
      await network.advance(isBack ? 60_000 : 0);
      network.kill(runs[1]);
      await network.advance(1_000);
      assert.deepEqual([runs.length, errors], [3, []]);
    });

  it('gets no parallel attempt at a third worker after it has moved', async () => {
    const { network, runs, client, read } = await start('abcde');
    await read(client.watch(1, { resume: () => 0 }));
    network.crash(runs[0]);
    while (runs.length === 1) await network.advance(100);
    network.crash(runs[1]);
    await network.advance(VERDICT_MS);
    assert.equal(runs.length, 2);
  });

  it('counts no crash for a worker that has come back, even if that worker dies afterwards', async () => {
    const { network, runs, client, errors, read, isolate } = await start('abcd');
    await read(client.watch(1, RESUME));
    isolate(runs[0]);
    await network.advance(9_000);
    network.heal();
    await network.advance(6_000);
    network.kill(runs[0]);
    await network.advance(30_000);
    network.kill(runs[1]);
    await network.advance(1_000);
    assert.deepEqual([runs.length, errors], [3, []]);
  });

  for (const gapMs of [8_000, 10_000, 16_000])
    it(`survives if its next machine vanishes too, ${gapMs} ms after the first`, async () => {
      const { network, runs, client, errors, read } = await start('abcde');
      await read(client.watch(1, RESUME));
      network.crash(runs[0]);
      await network.advance(gapMs);
      while (runs.length < 2) await network.advance(100);
      network.crash(runs[1]);
      await network.advance(60_000);
      assert.deepEqual([new Set(runs).size, errors], [3, []]);
    });

  it('stays if it has already met a crash', async () => {
    const { network, runs, client, errors, read, isolate } = await start('abcd');
    await read(client.watch(1, RESUME));
    network.kill(runs[0]);
    await network.advance(VERDICT_MS);
    isolate(runs[1]);
    await network.advance(VERDICT_MS);
    assert.deepEqual([runs.length, errors], [2, []]);
  });

  it('does not move again after a worker that it has left is back', async () => {
    const { network, runs, client, errors, read, isolate } = await start();
    await read(client.watch(1, RESUME));
    for (let round = 0; round < 2; round++) {
      isolate(runs.at(-1));
      await network.advance(VERDICT_MS);
      network.heal();
      await network.advance(30_000);
    }
    assert.deepEqual([runs.length, errors], [2, []]);
  });

  // Before its first item, a stream does not leave its worker, so both deaths count as crashes.
  for (const [items, machines] of [
    [0, 2],
    [1, 3],
  ])
    it(`ends after ${machines} machines if it takes down each that runs it, after ${items} items`, async () => {
      const onRun = (nodeId, network) => network.clock.schedule(100, () => network.crash(nodeId));
      const { network, runs, client, errors, read } = await start('abcdefgh', { onRun });
      await read(client.watch(items, RESUME));
      await network.advance(90_000);
      assert.equal(runs.length, machines);
      assert.match(errors.join(), /2 workers broke down/);
    });
});

describe('a resumable stream at a live machine', () => {
  it('stays at a worker that is blocked for so long that it is declared failed', async () => {
    const { mesh, network, runs, client, errors, read } = await start();
    await read(client.watch(1, RESUME));
    network.freeze(runs[0]);
    await network.advance(VERDICT_MS);
    assert.equal(mesh.nodes.seed.cluster.node(runs[0]).state, 'failed');
    assert.deepEqual([runs.length, errors], [1, []]);
  });

  it('stays if its caller is the node that is cut off', async () => {
    const { network, runs, client, errors, read, isolate } = await start();
    await read(client.watch(1, RESUME));
    isolate('seed');
    await network.advance(VERDICT_MS);
    network.heal();
    await network.advance(30_000);
    assert.deepEqual([runs.length, errors], [1, []]);
  });
});

describe('a resumable stream after a crash', () => {
  for (const [method, request] of [
    ['watch', 1],
    ['talk', [1]],
  ])
    it(`does not count a worker that has died together with the first: ${method}`, async () => {
      const { network, runs, client, errors, read } = await start();
      network.setConditions({ latencyMs: 10 });
      await read(...Array.from({ length: 30 }, () => client[method](request, RESUME)));
      network.kill('a');
      await network.advance(2);
      network.kill('b');
      await network.advance(1_000);
      assert.deepEqual([runs.filter((nodeId) => nodeId === 'c').length, errors], [30, []]);
    });

  it('goes to a worker that is too busy to respond to the ping', async () => {
    const { network, runs, client, errors, read } = await start('ab');
    await read(client.watch(1, RESUME), client.watch(1, RESUME));
    network.freeze('b');
    network.kill('a');
    await network.advance(3_000);
    network.thaw('b');
    await network.advance(100);
    assert.deepEqual([runs.sort(), errors], [['a', 'b', 'b'], []]);
    assert.doesNotMatch(network.logs.join('\n'), /cannot be reached.*worker=b/);
  });

  it('keeps its deadline while it waits for the response to the ping', async () => {
    const { network, client, errors, read } = await start('ab');
    await read(...[1, 2].map(() => client.watch(1, { ...RESUME, timeoutMs: 1_500 })));
    network.freeze('b');
    network.kill('a');
    await network.advance(550);
    assert.equal(errors.length, 2);
  });
});

describe('a chat whose machine is cut off', () => {
  for (const resume of [true, false])
    it(resume ? 'continues on another server with resume' : 'waits for its server without resume', async () => {
      const models = await VirtualModels.start(['a', 'b', 'c'], { resume });
      const { network } = models;
      models.onNextRequest(async function* (nodeId) {
        for await (const part of models.streaming(100)()) {
          yield part;
          if (!part.bytes.includes(JSON.stringify(TOKENS[0]))) continue;
          network.clock.schedule(50, () => network.partition([nodeId], ['seed', ...'abc'.replace(nodeId, '')]));
          network.clock.schedule(VERDICT_MS, () => network.heal());
        }
      });
      const rest = chatEvents({ continue_final_message: true, messages: [{ content: TOKENS[0] }] }, 'id');
      models.onNextRequest(models.streaming(100, rest));
      const { text, isDone } = await models.streamChat();
      assert.deepEqual([text, isDone, models.runs.length], [TOKENS.join(''), true, resume ? 2 : 1]);
    });
});
