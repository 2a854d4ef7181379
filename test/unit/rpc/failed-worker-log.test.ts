import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { z } from 'zod';
import type { LogFields } from '../../../src/base/interfaces/environment.ts';
import { HttpGateway } from '../../../src/gateways/http/http-gateway.ts';
import { defineService, RpcError } from '../../../src/index.ts';
import { type ClusterNode, type JoinOptions, joinCluster } from '../../../src/node/join-cluster.ts';
import { TestNetwork } from '../../../src/testing/test-network.ts';

const METHODS = { run: { input: z.number(), output: z.number() } };
const Orders = defineService('Orders', METHODS);
const Payments = defineService('Payments', METHODS);

describe("a caller's log", () => {
  const rethrows: Record<string, (cause: unknown) => unknown> = {
    'as it is': (cause) => cause,
    'as the cause of an Error': (cause) => new Error('not paid', { cause }),
    'as the cause of an RpcError': (cause) => new RpcError('INTERNAL', 'not paid', { cause }),
  };
  for (const [how, wrap] of Object.entries(rethrows))
    it(`names each worker that failed once, if a handler throws its error ${how}`, async () => {
      const network = new TestNetwork({ seed: 1 });
      const lines: string[] = [];
      const note = (message: string, fields: LogFields = {}): unknown =>
        'worker' in fields && lines.push(`${message} at ${fields.worker}`);
      const logger = { debug() {}, info() {}, warn: note, error: note };
      const join = (nodeId: string, options: JoinOptions): Promise<ClusterNode> => {
        const place = { nodeId, runtime: network.host(nodeId), listen: `${nodeId}:4001`, seeds: ['gateway:4001'] };
        return network.run(
          joinCluster({
            ...place,
            server: { logger },
            tags: { role: 'worker' },
            workers: { strategy: 'roundRobin' },
            ...options,
          }),
        );
      };
      const gateway = new HttpGateway(await join('gateway', { tags: {} }), { logger }).route(
        '/orders',
        Orders.methods.run,
      );
      const run = (cents: number): Promise<number> =>
        Payments.client(orders.workers.channel())
          .run(cents)
          .catch((error) => Promise.reject(wrap(error)));
      const orders = await join('orders', { services: [Orders.implement({ run })] });
      for (const nodeId of ['payments-1', 'payments-2'])
        await join(nodeId, { services: [Payments.implement({ run: () => Promise.reject(new Error('no database')) })] });
      await network.advance(3_000);
      for (let left = 4; left > 0; left--) {
        const request = new Request('http://localhost/orders', {
          method: 'POST',
          headers: { 'content-type': 'application/json' },
          body: '1',
        });
        const response = await network.run(gateway.fetch(request));
        assert.doesNotMatch(await response.text(), /payments-/);
      }
      assert.deepEqual(lines.sort(), [
        'a call over HTTP failed at orders',
        'a handler failed at payments-1',
        'a handler failed at payments-2',
      ]);
    });
});
