// Needs its own process: it replaces the global timers, on which a page's client runs.
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { httpClient } from '../../../src/browser.ts';
import { joinCluster } from '../../../src/cluster.ts';
import { HttpGateway } from '../../../src/http.ts';
import { Client, defineService, intercept, RpcError, stream } from '../../../src/index.ts';
import { TestNetwork } from '../../../src/testing.ts';

const input = z.object({ seen: z.int() });
const feeds = defineService(
  'Feeds',
  {
    feed: { input, output: stream(z.int()), idempotent: true },
    job: { input, output: stream(z.int()) },
  },
  { error: z.object({ limit: z.int() }) },
);
/** A service that only passes the streams of `Feeds` on. */
const fronts = defineService('Fronts', { feed: { input, output: stream(z.int()), idempotent: true } });
const ITEMS = Array.from({ length: 20 }, (_, index) => index + 1);
const resume = (_, last) => ({ seen: last });
/** This function is only right for an original request, like the function of the README. */
const resumeFrom = (request, items) => ({ ...request, seen: items.length });

/** How a stream can resume: the options of its route, and those of the page. */
const WAYS = {
  'by the page': [{}, { resumeFrom }],
  'by the route': [{ resume }, {}],
  'by the page, although the route could': [{ resumeFrom }, { resumeFrom }],
};

/**
 * Starts a gateway and workers, which send an item each second. `beforeItem` gets the item and the
 * name of its worker. `route` has the route's options, or is a function that returns them.
 * `front` starts the service `Fronts`, which the gateway then serves, and returns the gateway's target.
 */
async function startSite(t, { route = {}, workerCount = 1, beforeItem = () => {}, toTarget = (node) => node, front }) {
  const network = new TestNetwork();
  const wait = (ms) => new Promise((resolve) => network.clock.schedule(ms, resolve));
  const join = (nodeId, more) => joinCluster({ nodeId, runtime: network.host(nodeId), seeds: ['gateway:1'], ...more });
  const site = { network, wait, workers: new Map(), runs: [], line: new AbortController() };
  site.startWorker = async () => {
    const name = `worker-${site.workers.size + 1}`;
    async function* feed({ seen }) {
      site.runs.push(name);
      for (const item of ITEMS.slice(seen))
        yield await wait(1_000).then(async () => (await beforeItem(item, name)) ?? item);
    }
    site.workers.set(name, undefined);
    const services = [feeds.implement({ feed, job: feed })];
    site.workers.set(name, await join(name, { listen: `${name}:1`, tags: { role: 'worker' }, services }));
  };
  const node = await network.run(join('gateway', { listen: 'gateway:1' }));
  for (let index = 0; index < workerCount; index++) await network.run(site.startWorker());
  const target = await network.run(Promise.resolve(front ? front(node, join) : toTarget(node, network)));
  const gateway = new HttpGateway(target, { runtime: network.host('gateway') });
  const options = () => (typeof route === 'function' ? route(node) : route);
  if (front) gateway.routes('', fronts.methods, { feed: options });
  else gateway.routes('', feeds.methods, { feed: options, job: options });
  const fetch = async (url, init) => {
    const { signal } = site.line;
    signal.throwIfAborted();
    const response = await gateway.fetch(new Request(url, init));
    return new Response(response.body.pipeThrough(new TransformStream(), { signal }), response);
  };
  t.mock.method(globalThis, 'setTimeout', (run, ms, ...values) => network.clock.schedule(ms, () => run(...values)));
  t.mock.method(globalThis, 'clearTimeout', (timer) => timer?.cancel?.());
  t.mock.method(performance, 'now', () => network.clock.now());
  return Object.assign(site, { api: httpClient('http://gateway', { fetch }) });
}

/** Reads a stream to its end. `onItem` disturbs the stream, and is not awaited. */
async function read({ api, network }, options, { method = 'feed', onItem = () => {} } = {}) {
  const outcome = { items: [], error: undefined };
  let hasEnded = false;
  void (async () => {
    for await (const item of api.stream(method, { seen: 0 }, options)) void onItem(outcome.items.push(item));
  })()
    .catch((error) => Object.assign(outcome, { error }))
    .then(() => (hasEnded = true));
  for (let seconds = 0; !hasEnded; seconds++) {
    assert.ok(seconds < 1_000, `The stream never ends, and has ${outcome.items}`);
    await network.advance(1_000);
  }
  return outcome;
}

const WHOLE = { items: ITEMS, error: undefined };

for (const [way, [route, pageOptions]] of Object.entries(WAYS)) {
  const options = { ...pageOptions, resumeTimeoutMs: 0 };

  describe(`a page's stream that is resumed ${way}, without a time limit,`, () => {
    it('outlasts ten minutes offline', async (t) => {
      const site = await startSite(t, { route });
      const onItem = async (count) => {
        if (count !== 3) return;
        site.line.abort();
        site.line = await site.wait(600_000).then(() => new AbortController());
      };
      assert.deepEqual(await read(site, options, { onItem }), WHOLE);
    });

    it('outlasts five minutes without a worker', async (t) => {
      const site = await startSite(t, { route });
      const onItem = async (count) => {
        if (count !== 3) return;
        site.network.kill('worker-1');
        await site.wait(300_000).then(site.startWorker);
      };
      assert.deepEqual(await read(site, options, { onItem }), WHOLE);
    });

    it('loses and repeats no item when its connection is cut and then its worker is killed', async (t) => {
      const site = await startSite(t, { route, workerCount: 2 });
      const onItem = (count) => {
        if (count === 3) {
          site.line.abort();
          site.line = new AbortController();
        }
        if (count === 9) site.network.kill(site.runs.at(-1));
      };
      assert.deepEqual(await read(site, options, { method: 'job', onItem }), WHOLE);
    });

    it('outlasts any number of graceful stops', async (t) => {
      const site = await startSite(t, { route, workerCount: 5 });
      const onItem = (count) =>
        count % 4 === 1 && count < 16 && site.workers.get(site.runs.at(-1)).close({ graceMs: 0 });
      assert.deepEqual(await read(site, options, { onItem }), WHOLE);
      assert.equal(new Set(site.runs).size, 5);
    });

    for (const [pool, workerCount] of [
      ['a pool of six', 6],
      ['a single worker that restarts late', 1],
    ])
      for (const deadlyItem of [1, 3])
        for (const fault of ['kill', 'freeze'])
          it(`takes down at most three workers of ${pool} if item ${deadlyItem} makes them ${fault === 'kill' ? 'crash' : 'freeze'}`, async (t) => {
            const victims = [];
            const beforeItem = (item, worker) => {
              if (item !== deadlyItem) return undefined;
              victims.push(worker);
              site.network[fault](worker);
              if (workerCount === 1) void site.wait(45_000).then(site.startWorker);
              return new Promise(() => {});
            };
            // The gateway must learn of the crashes through an interceptor too.
            const toTarget = (node) => intercept(node.workers.channel(), [(next) => (call) => next(call)]);
            const site = await startSite(t, { route, workerCount, beforeItem, toTarget });
            const { error } = await read(site, options);
            assert.equal(error.code, 'UNAVAILABLE');
            assert.ok(victims.length >= 2 && victims.length <= 3, `It took down ${victims}`);
          });

    for (const how of ['return', 'abort'])
      it(`ends at once, and sends nothing more, after ${how}() during a pause`, async (t) => {
        const site = await startSite(t, { route });
        const controller = new AbortController();
        const items = site.api.stream('feed', { seen: 0 }, { ...options, signal: controller.signal });
        await site.network.run(items.next());
        site.line.abort();
        const pending = items.next().catch(({ code }) => code);
        await site.network.advance(60_000);
        site.line = new AbortController();
        if (how === 'return') await items.return();
        else controller.abort();
        // The virtual clock stands still during this wait.
        assert.deepEqual(await pending, how === 'return' ? { done: true, value: undefined } : 'CANCELLED');
        await site.network.advance(60_000);
        assert.equal(site.runs.length, 1);
      });

    it("ends at the route's timeout", async (t) => {
      const site = await startSite(t, { route: { ...route, timeoutMs: 3_500 } });
      const { items, error } = await read(site, options);
      assert.deepEqual([items, error.code], [[1, 2, 3], 'DEADLINE_EXCEEDED']);
    });

    it("ends at a handler's error that is not retryable", async (t) => {
      const beforeItem = (item) => (item === 3 ? Promise.reject(new RpcError('NOT_FOUND', 'Deleted')) : undefined);
      const site = await startSite(t, { route, beforeItem });
      const { error } = await read(site, options);
      assert.deepEqual([site.runs.length, error.code, error.message], [1, 'NOT_FOUND', 'Deleted']);
    });
  });
}

describe("a page's stream", () => {
  const failingThrice = () => {
    let failures = 0;
    return (item) => (item === 3 && failures++ < 3 ? Promise.reject(new RpcError('UNAVAILABLE', 'Busy')) : undefined);
  };

  it("does not take a handler's own UNAVAILABLE in a pool for a crash", async (t) => {
    const site = await startSite(t, { beforeItem: failingThrice() });
    assert.deepEqual(await read(site, { resume }, { method: 'job' }), WHOLE);
  });

  it('takes UNAVAILABLE behind a standalone Client for a crash, because that client cannot tell', async (t) => {
    const toTarget = (_, network) => Client.connect('worker-1:1', { runtime: network.host('gateway') });
    const site = await startSite(t, { beforeItem: failingThrice(), toTarget });
    const { error } = await read(site, { resume, resumeTimeoutMs: 0 }, { method: 'job' });
    assert.deepEqual([site.runs.length, error.code], [2, 'UNAVAILABLE']);
  });

  it("is resumed by the page after the route's itemTimeoutMs, if the route would have resumed it", async (t) => {
    const beforeItem = (item) => (item === 3 && site.runs.length === 1 ? new Promise(() => {}) : undefined);
    const site = await startSite(t, { route: { resume, itemTimeoutMs: 2_000 }, beforeItem });
    assert.deepEqual(await read(site, { resumeFrom }), WHOLE);
  });

  it('runs a method that is not idempotent once if only resumeTimeoutMs is set', async (t) => {
    const site = await startSite(t, { workerCount: 2 });
    const onItem = (count) => count === 3 && site.network.kill(site.runs[0]);
    const { error } = await read(site, { resumeTimeoutMs: 0 }, { method: 'job', onItem });
    assert.deepEqual([site.runs.length, error.code], [1, 'UNAVAILABLE']);
  });
});

describe("a page's count of crashes", () => {
  const endless = { resume, resumeTimeoutMs: 0 };
  const passOn = (node, options = {}) =>
    fronts.implement({ feed: (request, { signal }) => node.client(feeds).feed(request, { signal, ...options }) });
  const atWorker = async (node, join) => {
    await join('front', { tags: { role: 'worker' }, services: [passOn(node)] });
    return node;
  };

  /** Starts a site whose workers die instead of sending an item that `isDeadly`, and are replaced. */
  async function startDeadlySite(t, isDeadly, options) {
    const victims = [];
    const beforeItem = (item, worker) => {
      if (!isDeadly(item)) return undefined;
      victims.push(worker);
      site.network.kill(worker);
      void site.wait(10_000).then(site.startWorker);
      return new Promise(() => {});
    };
    const site = await startSite(t, { workerCount: 8, beforeItem, ...options });
    return Object.assign(site, { victims });
  }

  for (const [where, front, limit] of [
    ['in the gateway', (node) => passOn(node), 3],
    ['that resumes its own call', (node) => passOn(node, { resume }), 4],
    ['at a worker', atWorker, 7],
  ])
    for (const [patience, options] of Object.entries({ 'by default': { resume }, 'without a time limit': endless }))
      it(`stops a deadly request behind a service ${where} at ${limit} workers, ${patience}`, async (t) => {
        const site = await startDeadlySite(t, (item) => item === 4, { front });
        const { items, error } = await read(site, options);
        assert.deepEqual([items, error.code], [[1, 2, 3], 'UNAVAILABLE']);
        assert.match(error.message, /lost two workers/);
        assert.ok(site.victims.length <= limit, `It took down ${site.victims}`);
      });

  it('ignores crashes behind a service that follow an item', async (t) => {
    const deadlyItems = new Set([5, 10, 15]);
    const site = await startDeadlySite(t, (item) => deadlyItems.delete(item), { front: (node) => passOn(node) });
    assert.deepEqual([await read(site, endless), site.victims.length], [WHOLE, 3]);
  });

  it("ignores a handler's own UNAVAILABLE behind a service", async (t) => {
    const beforeItem = () => (site.runs.length < 12 ? Promise.reject(new RpcError('UNAVAILABLE', 'Busy')) : undefined);
    const site = await startSite(t, { beforeItem, front: (node) => passOn(node) });
    assert.deepEqual(await read(site, endless), WHOLE);
  });

  it("ignores an error of the route's function", async (t) => {
    let failures = 0;
    const route = () => (failures++ < 5 ? Promise.reject(new RpcError('UNAVAILABLE', 'No session store')) : {});
    assert.deepEqual(await read(await startSite(t, { route }), endless), WHOLE);
  });

  it("includes the crashes of a call that the route's function makes", async (t) => {
    const route = (node) => node.client(feeds).feed({ seen: 0 }).next();
    const site = await startDeadlySite(t, () => true, { route });
    const { error } = await read(site, endless);
    assert.deepEqual([error.code, site.victims.length], ['UNAVAILABLE', 2]);
  });
});

describe("a refusal of a page's stream", () => {
  const QUOTA = { code: 'RESOURCE_EXHAUSTED', details: { limit: 10 }, retryAfterMs: 3_600_000 };
  const refuse = ({ code, ...options } = QUOTA) => Promise.reject(new RpcError(code, 'Ten a day', options));
  const partsOf = ({ code, details, retryAfterMs }) => ({ code, details, retryAfterMs });

  for (const [patience, options] of Object.entries({ default: {}, limited: { resumeTimeoutMs: 60_000 } })) {
    it(`is thrown at once if the route asks for a pause beyond the page's ${patience} patience`, async (t) => {
      const route = t.mock.fn(() => refuse());
      const { error } = await read(await startSite(t, { route }), { resume, ...options });
      assert.deepEqual([partsOf(error), route.mock.callCount()], [QUOTA, 1]);
    });

    it(`is thrown after the page's ${patience} patience if it comes from every worker`, async (t) => {
      const site = await startSite(t, { beforeItem: () => refuse() });
      assert.deepEqual(partsOf((await read(site, { resume, ...options })).error), QUOTA);
      assert.ok(site.runs.length > 3);
    });
  }

  it('is thrown by a page that relies on the resume of the route', async (t) => {
    let isRefused = false;
    const site = await startSite(t, { route: () => (isRefused ? refuse() : { resume }) });
    const onItem = () => {
      isRefused = true;
      site.line.abort();
      site.line = new AbortController();
    };
    assert.deepEqual(partsOf((await read(site, {}, { onItem })).error), QUOTA);
  });

  it('keeps its details and its pause if its code is UNAVAILABLE', async (t) => {
    const outage = { ...QUOTA, code: 'UNAVAILABLE' };
    const { error } = await read(await startSite(t, { route: () => refuse(outage) }), { resume });
    assert.deepEqual(partsOf(error), outage);
  });

  for (const [when, retryAfterMs, options] of [
    ['its pause is short', 20_000, {}],
    ['the page has no time limit', 3_600_000, { resumeTimeoutMs: 0 }],
  ])
    it(`by the route is outlasted if ${when}`, async (t) => {
      let refusals = 0;
      const route = () => (refusals++ < 2 ? refuse({ ...QUOTA, retryAfterMs }) : {});
      assert.deepEqual(await read(await startSite(t, { route }), { resume, ...options }), WHOLE);
    });

  it('by one worker lets the page find another', async (t) => {
    const beforeItem = (_, worker) => (worker === site.runs[0] ? refuse() : undefined);
    const site = await startSite(t, { workerCount: 3, beforeItem });
    assert.deepEqual(await read(site, { resume }), WHOLE);
  });
});
