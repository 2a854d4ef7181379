// The caller or the three workers of one checkout, for `npm run bench -- pool`.
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';
import { z } from 'zod';
import type * as Cluster from '../../src/cluster.ts';
import type * as Library from '../../src/index.ts';
import { answerCommands } from '../shared/answer-commands.ts';
import { runClosedLoop } from '../shared/closed-loop.ts';

/**
 * `serve` returns the address of a seed, and `measure` a `Measurement`. `call` makes one call, and
 * `collect` a full garbage collection.
 */
export type PoolCommand =
  | ({ readonly kind: 'serve' } & Setup)
  | ({ readonly kind: 'connect'; readonly seed: string } & Setup)
  | { readonly kind: 'call' | 'collect' }
  | { readonly kind: 'measure'; readonly ms: number };

interface Setup {
  /** A built checkout. */
  readonly folder: string;
  readonly identity: Library.Identity;
}

const WORKER_COUNT = 3;
const CALLS_IN_FLIGHT = 64;
const Order = z.object({ id: z.number(), customer: z.string(), isPaid: z.boolean(), items: z.array(z.string()) });
const ORDER = { id: 7, customer: 'Ada Lovelace', isPaid: true, items: ['tea', 'scones'] };

let placeOrder: () => Promise<void>;

answerCommands<PoolCommand>(async (command) => {
  switch (command.kind) {
    case 'serve':
      return serve(command);
    case 'connect':
      return connect(command, command.seed);
    case 'call':
      return placeOrder();
    case 'collect':
      return globalThis.gc?.();
    case 'measure':
      return runClosedLoop(placeOrder, CALLS_IN_FLIGHT, command.ms);
  }
});

async function serve(setup: Setup): Promise<string> {
  const { shop, joinNode } = await load(setup);
  const options = { tags: { role: 'worker' }, services: [shop.implement({ place: async (order) => order })] };
  const seed = (await joinNode(options)).server.address as string;
  for (let count = 1; count < WORKER_COUNT; count++) await joinNode({ ...options, seeds: [seed] });
  return seed;
}

async function connect(setup: Setup, seed: string): Promise<void> {
  const { shop, joinNode } = await load(setup);
  const node = await joinNode({ seeds: [seed] });
  while (node.workers.registry.workers().length < WORKER_COUNT) await sleep(20);
  const client = node.client(shop);
  placeOrder = async () => assert.equal((await client.place(ORDER)).id, ORDER.id);
}

async function load({ folder, identity }: Setup) {
  const urlOf = (entry: string): string => pathToFileURL(join(folder, 'dist', entry)).href;
  const { defineService }: typeof Library = await import(urlOf('index.js'));
  const { joinCluster }: typeof Cluster = await import(urlOf('cluster.js'));
  return {
    shop: defineService('Shop', { place: { input: Order, output: Order } }),
    joinNode: (options: Cluster.JoinOptions) => joinCluster({ ...options, identity, listen: '127.0.0.1:0' }),
  };
}
