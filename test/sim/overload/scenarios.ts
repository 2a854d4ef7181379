import { percentile } from '../seeds.ts';
import { endedWithin, failures, Mesh, serviceOf, successes } from './mesh.ts';

const [Orders, Stock, Pay, Mail] = ['Orders', 'Stock', 'Pay', 'Mail'].map((name) => serviceOf(name));
const WORK_MS = 400;
const SLOTS = 4;
const timeoutMs = 4_000;

/** Each returns what a user does. `calls` is how many calls of Stock that takes. */
export const SHAPES = {
  'a handler calls a service twice': {
    calls: 2,
    start: (mesh, front, workers) =>
      viaOrders(mesh, { front, workers }, (stock, context) => stock.run(WORK_MS, context.callOptions())),
  },
  'one call, then other work': {
    start: (mesh, front, workers) =>
      viaOrders(mesh, { front, workers }, (_, { signal }) => mesh.sleep(WORK_MS, signal)),
  },
  'users leave by a signal': {
    start: (mesh, front) => () => front.client(Stock).run(WORK_MS, { signal: mesh.abortAfter(timeoutMs) }),
  },
  'users leave a stream': {
    start: (mesh, front) => async () => {
      const items = front.client(Stock).read(WORK_MS);
      mesh.network.clock.schedule(timeoutMs, () => void items.return());
      let count = 0;
      for await (const _ of items) count++;
      if (count < 4) throw new Error('the user has left');
    },
  },
  'one pool with timeouts': { start: (_, front) => () => front.client(Stock).run(WORK_MS, { timeoutMs }) },
  'the same, a tenant for three calls': {
    start: (_, front) => (id) => front.client(Stock).run(WORK_MS, { timeoutMs, tenant: `${Math.floor(id / 3)}` }),
  },
  'the same, with 30 tenants': {
    start: (mesh, front) => () =>
      front.client(Stock).run(WORK_MS, { timeoutMs, tenant: `${Math.floor(30 * mesh.random.next())}` }),
  },
  'the same, with 20 callers': {
    start(mesh) {
      const clients = Array.from({ length: 20 }, (_, name) => mesh.pool(`caller-${name}`).client(Stock));
      return () => clients[Math.floor(20 * mesh.random.next())].run(WORK_MS, { timeoutMs });
    },
  },
};

async function viaOrders(mesh, { front, workers = {} }, secondStep) {
  const run = async (_, context) => {
    await stock.run(WORK_MS, context.callOptions());
    await secondStep(stock, context);
    return 'done';
  };
  const stock = (
    await mesh.node('orders', { tags: { role: 'worker' }, services: [mesh.serve(Orders, { run })], workers })
  ).client(Stock);
  return () => front.client(Orders).run(0, { timeoutMs });
}

async function play(shape, { loadAt, ms, seed, workers }) {
  const { calls = 1, start } = SHAPES[shape];
  const mesh = new Mesh(seed);
  const front = await mesh.node('seed');
  for (const name of 'ab') await mesh.worker(name, mesh.serve(Stock, { capacity: SLOTS / 2 }));
  const capacity = (1_000 * SLOTS) / WORK_MS / calls;
  const [outcomes] = await mesh.offer(ms, [(at) => capacity * loadAt(at), await start(mesh, front, workers)]);
  return { outcomes, capacity };
}

/** The share of the capacity that succeeds, after the first 15 s. */
export async function goodput(shape, { load, seed = 1, ms = 60_000, workers = {} }) {
  const { outcomes, capacity } = await play(shape, { loadAt: () => load, ms, seed, workers });
  return (1_000 * successes(endedWithin(outcomes, 15_000, ms))) / (ms - 15_000) / capacity;
}

/** At 70 % load, there are 3 s of five times the capacity. */
export async function spike(shape, seed = 1) {
  const { outcomes } = await play(shape, { loadAt: (at) => (at >= 5_000 && at < 8_000 ? 5 : 0.7), ms: 30_000, seed });
  return `${failures(outcomes)} of ${outcomes.length}`;
}

/** Three workers compute payments at 60 % load. Two of them also have calls of Mail, which only wait. */
export async function payBesideMail({ callers, mailMs, arePools = false, seed = 1, ms = 30_000 }) {
  const mesh = new Mesh(seed);
  const mail = (await mesh.node('seed')).client(Mail);
  for (const name of 'abc') {
    let last = Promise.resolve();
    const run = (workMs) => {
      last = last.then(() => mesh.sleep(workMs));
      return last.then(() => name);
    };
    await mesh.worker(name, mesh.serve(Pay, { run }), ...(name === 'c' ? [] : [mesh.serve(Mail)]));
  }
  const clients = [];
  for (let id = 0; id < callers; id++)
    clients.push((arePools ? mesh.pool(`p${id}`) : await mesh.node(`n${id}`)).client(Pay));
  const pay = () => clients[Math.floor(callers * mesh.random.next())].run(100, { timeoutMs: 2_000 });
  const [, outcomes] = await mesh.offer(ms, [8, () => mail.run(mailMs)], [18, pay]);
  return {
    failed: failures(outcomes),
    p99Ms: Math.round(
      percentile(
        outcomes.map((outcome) => outcome.ms),
        0.99,
      ),
    ),
    largestShare:
      Math.max(...[...'abc'].map((name) => outcomes.filter(({ value }) => value === name).length)) / outcomes.length,
  };
}
