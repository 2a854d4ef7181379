// Written for 2dc8f708 and frozen: the module that main.ts runs in a thread.
import { batched } from 'rpcnet';
import { shopService } from './generated/shop/index.ts';

export default function load({ shop }: { shop: string }) {
  return shopService({
    describe: batched({ maxItems: 2, maxWaitMs: 10_000 }, (orders) => orders.map(({ item }) => `${item} of ${orders.length} at ${shop}`)),
    async *countTo(last) {
      for (let i = 1; i <= last; i++) yield i;
    },
    total: () => 0,
    shout: (words) => words,
  });
}
