import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { metricsText } from '../../../src/admin.ts';
import { ModelPool, SERVER_KINDS, until } from './pool.ts';

for (const kind of SERVER_KINDS)
  describe(`the request log of a gateway with ${kind} servers`, () => {
    it("gives the reasons of a request's further attempts beside its moves, and no prompt", async (t) => {
      const pool = new ModelPool(t, kind);
      const { node } = await pool.gateway();
      const servers = [await pool.server('a'), await pool.server('b')];
      const requests = () =>
        pool.log.filter((line) => line.startsWith('request ')).map((line) => JSON.parse(line.slice(8)));
      for (const server of servers) server.override = (response) => response.writeHead(500).end('a secret prompt');
      await (await pool.chat()).text();
      for (const server of servers) server.override = undefined;
      for (let count = 0; count < 2; count++) await (await pool.chat()).text();
      await until(() => requests().length === 3);
      assert.deepEqual(
        requests().map(({ status, moves, reasons }) => [status, moves, reasons]),
        [
          [500, 2, 'server_error'],
          [200, 0, 'prompt_failed_before'],
          [200, 0, undefined],
        ],
      );
      assert.doesNotMatch(pool.log.join(), /secret/);
      assert.match(
        metricsText(node.server),
        /^rpcnet_client_further_attempts_total\{rpc_service="ModelServer",reason="server_error"\} [1-9]/m,
      );
    });
  });
