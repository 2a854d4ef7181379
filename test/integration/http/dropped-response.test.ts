import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { z } from 'zod';
import { HttpGateway } from '../../../src/http.ts';
import { defineService, stream } from '../../../src/index.ts';
import { garbageCollector } from '../../support/collect-garbage.ts';

test('a stream of gateway.fetch is cancelled when a framework drops its response, and not while it keeps a reader', async () => {
  const service = defineService('S', { watch: { output: stream(z.string()), safe: true } });
  const signals: AbortSignal[] = [];
  const gateway = new HttpGateway(
    service.implement({
      async *watch({ signal }) {
        signals.push(signal);
        yield 'first';
        await new Promise((resolve) => signal.addEventListener('abort', resolve));
      },
    }),
  ).route('/watch', service.methods.watch);
  const open = async () => (await gateway.fetch(new Request('http://gateway/watch'))).body?.getReader();
  const reader = await open();
  await open().then(() => undefined);
  for (let turn = 0; turn < 100 && !signals[1]?.aborted; turn++) {
    garbageCollector()();
    await nextTurn();
  }
  assert.deepEqual(
    signals.map(({ aborted }) => aborted),
    [false, true],
  );
  await reader?.cancel();
});
