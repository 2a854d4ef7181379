// One process of the shop that `npm run bench -- checkout` measures. Its steps do no work.
import { randomUUID } from 'node:crypto';
import { z } from 'zod';
import { type ClusterNode, joinCluster } from '../../src/cluster.ts';
import { defineService } from '../../src/index.ts';
import { Jobs } from '../../src/jobs.ts';
import { answerCommands } from '../shared/answer-commands.ts';

/** The programs of examples/checkout. */
export type Program = 'gateway' | 'orders' | 'payments' | 'shipping' | 'mail';

/** `join` returns the node's address. `order` is for the gateway, and returns the milliseconds of each order. */
export type ShopCommand = JoinCommand | { readonly kind: 'order'; readonly isJob: boolean; readonly orders: number };

interface JoinCommand {
  readonly kind: 'join';
  readonly program: Program;
  readonly identity: { readonly cert: string; readonly key: string; readonly ca: string };
  readonly seeds: readonly string[];
  readonly redis: string;
}

const step = { input: z.object({ id: z.string() }), output: z.string(), idempotent: true } as const;
const steps = {
  payments: defineService('Payments', { run: step }),
  shipping: defineService('Shipping', { run: step }),
  mail: defineService('Mail', { run: step }),
};
const ordersService = defineService('Orders', {
  place: {
    input: z.object({ key: z.string(), quantity: z.int(), city: z.string(), cardToken: z.string() }),
    output: z.object({ receipt: z.string(), parcel: z.string() }),
    idempotent: true,
  },
});

let timeOrder: (isJob: boolean) => Promise<number>;

answerCommands<ShopCommand>(async (command) => {
  if (command.kind === 'join') return join(command);
  const times: number[] = [];
  while (times.length < command.orders) times.push(await timeOrder(command.isJob));
  return times;
});

async function join({ program, identity, seeds, redis }: JoinCommand): Promise<string | undefined> {
  const node = await joinCluster({
    identity,
    nodeId: program,
    seeds,
    listen: '127.0.0.1:0',
    tags: { role: program === 'gateway' ? 'gateway' : 'worker' },
    closeOnSignal: false,
    setup(joining) {
      if (program === 'gateway') timeOrder = createGateway(joining, redis);
      else if (program === 'orders') serveOrders(joining, redis);
      else joining.server.register(steps[program].implement({ run: ({ id }) => id }));
    },
  });
  return node.server.address;
}

function createGateway(node: ClusterNode, redis: string): typeof timeOrder {
  const client = ordersService.client(node.workers.channel());
  // The option only silences the warning about `appendfsync everysec`.
  const jobs = new Jobs(node, ordersService.methods.place, { redis, mayLoseJobs: true });
  const caller = { tenant: 'shop', user: { id: 'ada' } };
  return async (isJob) => {
    const key = randomUUID();
    const request = { key, quantity: 2, city: 'Ely', cardToken: 'visa' };
    const startedAt = performance.now();
    const id = isJob ? (await jobs.submit(request, { ...caller, key })).id : key;
    const order = isJob ? await jobs.result(id, caller) : await client.place(request, caller);
    const elapsedMs = performance.now() - startedAt;
    if (order?.receipt !== id || order.parcel !== id) {
      throw new Error(`Expected the receipt and the parcel of ${id}, got ${JSON.stringify(order)}`);
    }
    return elapsedMs;
  };
}

function serveOrders(node: ClusterNode, redis: string): void {
  const payments = steps.payments.client(node.workers.channel());
  const shipping = steps.shipping.client(node.workers.channel());
  const mail = steps.mail.client(node.workers.channel());
  const orders = ordersService.implement({
    async place({ key }, context) {
      const id = context.jobId ?? key;
      const receipt = await payments.run({ id }, context.callOptions());
      const parcel = await shipping.run({ id }, context.callOptions());
      // With a job, the customer does not wait for the mail either.
      if (context.jobId === undefined) mail.run({ id }).catch(console.error);
      return { receipt, parcel };
    },
  });
  node.server.register(orders);
  new Jobs(node, ordersService.methods.place, {
    redis,
    mayLoseJobs: true,
    runs: false,
    async onEnd({ id }) {
      await mail.run({ id });
    },
  });
}
