// A process of Stock or Orders. Its parent sends the settings.
import { once } from 'node:events';
import { setTimeout } from 'node:timers/promises';
import { joinCluster } from '../../src/cluster.ts';
import { Orders, SLOTS, Stock } from './services.ts';

process.on('disconnect', () => process.exit());
const [{ nodeId, identity, seeds }] = await once(process, 'message');
await joinCluster({
  nodeId,
  identity,
  seeds,
  tags: { role: 'worker' },
  setup(node): void {
    const stock = node.client(Stock);
    if (nodeId === 'stock')
      node.server.register(Stock.implement({ run: (ms, { signal }) => setTimeout(ms, ms, { signal }) }), {
        capacity: SLOTS,
      });
    else
      node.server.register(
        Orders.implement({
          run: async (ms, context) =>
            (await stock.run(ms, context.callOptions())) + (await stock.run(ms, context.callOptions())),
        }),
      );
  },
});
