// Whole nodes on the test network, under load from callers that do or do not wait for responses.
import { z } from 'zod';
import { createPool, joinCluster } from '../../../src/cluster.ts';
import { defineService, stream } from '../../../src/index.ts';
import { seededRandom } from '../../../src/testing/fake-clock.ts';
import { TestNetwork } from '../../../src/testing/test-network.ts';

/** `run` takes about as many milliseconds as its request says, and so do the four items of `read`. */
export const serviceOf = (name, marks = {}) =>
  defineService(name, {
    run: { input: z.number(), output: z.string(), ...marks },
    read: { input: z.number(), output: stream(z.string()) },
  });

export const failures = (outcomes) => outcomes.filter(({ code }) => code !== 'OK').length;

export const successes = (outcomes) => outcomes.length - failures(outcomes);

/** The outcomes of the calls that ended between the times `from` and `to`. */
export const endedWithin = (outcomes, from, to) => outcomes.filter(({ at, ms }) => at + ms >= from && at + ms < to);

export class Mesh {
  constructor(seed = 1) {
    this.network = new TestNetwork({ seed, latencyMs: 1 });
    this.random = seededRandom(seed);
  }

  get now() {
    return this.network.clock.now();
  }

  /** The first node must be `seed`. */
  node(nodeId, options = {}) {
    return this.network.run(
      joinCluster({ nodeId, runtime: this.network.host(nodeId), listen: `${nodeId}:4001`, seeds: SEEDS, ...options }),
    );
  }

  pool(host) {
    return createPool({ seeds: SEEDS, runtime: this.network.host(host) });
  }

  worker(nodeId, ...services) {
    return this.node(nodeId, { tags: { role: 'worker' }, services });
  }

  /** The default handlers stop when their call is cancelled. They pass each request to `onBegin`. */
  serve(service, { capacity, run, onBegin } = {}) {
    const work = (ms, { signal }) => {
      onBegin?.(ms);
      return this.sleep(ms * (0.75 + this.random.next() / 2), signal).then(() => 'done');
    };
    async function* read(ms, context) {
      for (let item = 0; item < 4; item++) yield await work(ms / 4, context);
    }
    return { ...service.implement({ run: run ?? work, read }), ...(capacity && { capacity }) };
  }

  sleep(ms, signal) {
    return new Promise((resolve, reject) => {
      this.network.clock.schedule(Math.round(ms), resolve);
      signal?.addEventListener('abort', () => reject(signal.reason));
    });
  }

  abortAfter(ms) {
    const controller = new AbortController();
    this.network.clock.schedule(ms, () => controller.abort('the user has left'));
    return controller.signal;
  }

  /** Makes calls at random times. A flow is `[calls a second, call]`; the rate may be a function of the time. Returns each flow's outcomes. */
  async offer(ms, ...flows) {
    await this.network.advance(1_500);
    const began = this.now;
    const play = async ([rate, call]) => {
      const outcomes = [];
      while (this.now - began < ms) {
        const at = this.now - began;
        outcomes.push(this.#outcomeOf(call(outcomes.length), at));
        await this.sleep((-Math.log(1 - this.random.next()) * 1_000) / (typeof rate === 'function' ? rate(at) : rate));
      }
      return Promise.all(outcomes);
    };
    return this.network.run(Promise.all(flows.map(play)), 600_000);
  }

  /** Runs `count` callers that each wait for a response before they call again. `call` gets the time. */
  async loops(count, ms, call) {
    await this.network.advance(1_500);
    const began = this.now;
    const outcomes = [];
    const loop = async () => {
      for (let at = 0; at < ms; at = this.now - began) outcomes.push(await this.#outcomeOf(call(at), at));
    };
    await this.network.run(Promise.all(Array.from({ length: count }, loop)), 600_000);
    return outcomes;
  }

  #outcomeOf(response, at) {
    const startedAt = this.now;
    const outcome = (code, value) => ({ code, value, at, ms: this.now - startedAt });
    return response.then(
      (value) => outcome('OK', value),
      (error) => outcome(error.code ?? 'LEFT'),
    );
  }
}

const SEEDS = ['seed:4001'];
