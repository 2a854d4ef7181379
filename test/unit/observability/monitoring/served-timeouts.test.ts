import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { metricsText } from '../../../../src/admin.ts';
import { Client, Server } from '../../../../src/index.ts';
import { TestNetwork } from '../../../../src/testing.ts';

describe("a server's count of a call that its client gives up", () => {
  for (const [timeoutMs, abortAfterMs, code] of [
    [1_000, 5_000, 'DEADLINE_EXCEEDED'],
    [1_000, 950, 'DEADLINE_EXCEEDED'],
    [1_000, 800, 'CANCELLED'],
    [0, 5_000, 'CANCELLED'],
  ] as const)
    it(`is ${code} for a timeout of ${timeoutMs} ms and a signal after ${abortAfterMs} ms`, async () => {
      const network = new TestNetwork({ latencyMs: 1 });
      const server = new Server({ cert: 'any', key: 'any', metrics: true, runtime: network.host('server') });
      await network.run(server.registerRaw('T.hang', () => new Promise(() => undefined)).listen('server:1'));
      const client = await network.run(Client.connect('server:1', { runtime: network.host('client') }));
      const controller = new AbortController();
      client.callRaw('T.hang', Buffer.of(), { timeoutMs, signal: controller.signal }).catch(() => undefined);
      await network.advance(abortAfterMs);
      controller.abort();
      await network.advance(10);
      const counted = metricsText(server).matchAll(
        /^rpc_server_call_duration_seconds_count\{.*rpc_status_code="(\w+)".*\} 1$/gm,
      );
      assert.deepEqual(
        [...counted].map(([, status]) => status),
        [code],
      );
    });
});
