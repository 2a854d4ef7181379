// Where the gateway repeats a request, on virtual time. The workers stand in for sidecars.
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { chatEvents, TOKENS } from '../../support/mock-model-server.ts';
import { eventsThenBreak, failing, hanging, unreachable, VirtualModels } from '../../support/virtual-models.ts';

describe('a request that the gateway repeats', () => {
  it('does not spend its last run on a server whose machine has just vanished', async () => {
    const models = await VirtualModels.start([...'abc'], { fallbacks: ['spare'] });
    await models.warmUp();
    models.onNextRequest(failing(500));
    models.onNextRequest((nodeId) => {
      models.network.crash([...'abc'].find((other) => other !== nodeId && other !== models.runs[0]));
      return failing(500)();
    });
    assert.deepEqual(await models.chat(), [200, 'spare']);
  });

  it('gets no parallel fourth run when its third server freezes', async () => {
    const models = await VirtualModels.start([...'abcd']);
    const freezing = (nodeId) => {
      models.network.freeze(nodeId);
      return hanging();
    };
    for (const behavior of [failing(500), failing(500), freezing]) models.onNextRequest(behavior);
    const [status] = await models.chat();
    assert.deepEqual([status, models.runs.length], [503, 3]);
  });

  it('goes to an ejected server rather than back to the server that it has made fail', async () => {
    const models = await VirtualModels.start(['small', 'large']);
    models.behaviors.set('large', failing(500));
    while (models.ejected.length === 0) await models.chat();
    models.behaviors.delete('large');
    // The prompt is too large for the memory of this server.
    models.behaviors.set('small', failing(500));
    models.runs.length = 0;
    assert.deepEqual(
      [await models.chat(), models.runs],
      [
        [200, 'large'],
        ['small', 'large'],
      ],
    );
  });

  it('waits for the only server through a restart, however often its sidecar asks for a pause', async () => {
    const models = await VirtualModels.start(['only']);
    models.behaviors.set('only', unreachable);
    models.network.clock.schedule(6_000, () => models.behaviors.clear());
    assert.deepEqual(await models.chat(), [200, 'only']);
  });

  it('waits briefly for a restarting server rather than spend its runs on the server that has failed it', async () => {
    const models = await VirtualModels.start(['small', 'large']);
    models.behaviors.set('small', failing(500)).set('large', unreachable);
    models.network.clock.schedule(800, () => models.behaviors.delete('large'));
    assert.deepEqual(await models.chat(), [200, 'large']);
  });
});

describe('an event stream of another path that breaks', () => {
  const start = () => VirtualModels.start(['a', 'b'], { tags: { 'path:/jobs': '' } });

  it('moves to another server before its first event, if the request may be repeated', async () => {
    const models = await start();
    models.onNextRequest(eventsThenBreak(''));
    assert.equal((await models.send('/jobs', { method: 'GET' }))[0], 200);
    assert.equal(models.runs.length, 2);
  });

  it('is not started again if the request is a POST, which may have begun a job', async () => {
    const models = await start();
    models.onNextRequest(eventsThenBreak(''));
    await assert.rejects(models.send('/jobs', { method: 'POST', body: '{}' }), /terminated/);
    assert.equal(models.runs.length, 1);
  });

  it('is not started again after its first event, which the client would get twice', async () => {
    const models = await start();
    models.onNextRequest(eventsThenBreak('data: 1\n\n'));
    await assert.rejects(models.send('/jobs', { method: 'GET' }), /terminated/);
    assert.equal(models.runs.length, 1);
  });
});

describe('a streamed chat', () => {
  const outcome = ({ text, isDone, error }) => [text, isDone, error];

  it('succeeds if its server breaks off after the last event', async () => {
    const models = await VirtualModels.start(['a', 'b']);
    models.onNextRequest(eventsThenBreak(chatEvents({}, 'a').join('')));
    assert.deepEqual([outcome(await models.streamChat()), models.runs.length], [[TOKENS.join(''), true, undefined], 1]);
  });

  it('does not count as stalled because the gateway itself was blocked', async () => {
    const models = await VirtualModels.start(['a'], { stallMs: 1_500 });
    const { network } = models;
    models.onNextRequest(models.streaming(200));
    network.clock.schedule(700, () => network.freeze('seed'));
    network.clock.schedule(2_700, () => network.thaw('seed'));
    assert.deepEqual(outcome(await models.streamChat()), [TOKENS.join(''), true, undefined]);
  });
});

describe('a gateway that is blocked again and again', () => {
  it('still notices that a server has stalled', async () => {
    const models = await VirtualModels.start(['a'], { stallMs: 5_000 });
    const { network } = models;
    models.onNextRequest(async function* () {
      yield* models.streaming(10, chatEvents({}, 'a').slice(0, 3))();
      yield* hanging();
    });
    for (let atMs = 100; atMs < 60_000; atMs += 1_700) {
      network.clock.schedule(atMs, () => network.freeze('seed'));
      network.clock.schedule(atMs + 1_650, () => network.thaw('seed'));
    }
    const startedAt = network.clock.now();
    assert.match((await models.streamChat()).error.message, /sent nothing for 5 s/);
    assert.ok(network.clock.now() - startedAt < 15_000);
  });
});

describe('a stream at a server that has closed its port', () => {
  it('continues there while no other server is ready', async () => {
    const models = await VirtualModels.start(['a']);
    models.onNextRequest(models.streaming(300));
    models.network.clock.schedule(500, () => models.closePort('a'));
    assert.deepEqual((await models.streamChat()).text, TOKENS.join(''));
  });

  it('is delivered whole to a client that is still reading what the server has sent', async () => {
    const models = await VirtualModels.start(['a'], { fallbacks: ['spare'] });
    const [first, token, ...rest] = chatEvents({}, 'a');
    models.onNextRequest(models.streaming(0, [first, ...new Array(2_000).fill(token), ...rest]));
    models.network.clock.schedule(500, () => models.closePort('a'));
    const { text, isDone } = await models.streamChat({ readAfterMs: 5_000 });
    assert.deepEqual([text.length, isDone], [(TOKENS[0].repeat(1_999) + TOKENS.join('')).length, true]);
  });
});
