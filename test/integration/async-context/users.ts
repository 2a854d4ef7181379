// A service, interceptors and a logger whose every callback reports the user that it runs as.
import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { joinCluster } from '../../../src/cluster.ts';
import { batched, createDevelopmentCertificates, defineService, isStream, stream } from '../../../src/index.ts';
import { until } from '../models/pool.ts';

const { ca, node } = await createDevelopmentCertificates();
export const identity = { ...node, ca: ca.cert };

export const currentUser = new AsyncLocalStorage();
export const USERS = Array.from({ length: 24 }, (_, index) => `user${index}`);
export const asEachUser = (task) => Promise.all(USERS.map((user) => currentUser.run(user, task, user)));
/** Runs a task as a user who has made none of the calls. */
export const asOutsider = (task) => currentUser.run('outsider', task);

export async function readAll(items) {
  const all = [];
  for await (const item of items) all.push(item);
  return all;
}

const traceIdOf = (user) => String(USERS.indexOf(user) + 1).padStart(32, '0');
/** Metadata that names the user to servers, and to loggers by the trace id. */
export const metadataOf = (user) => ({ user, traceparent: `00-${traceIdOf(user)}-${'1'.repeat(16)}-01` });

/** Records where the application's code has run, and whether it ran as the expected user. */
export class Witness {
  counts = new Map();
  #mistakes = new Map();
  #t;

  constructor(t) {
    this.#t = t;
  }

  /** Without a `user`, the place serves several calls and must see no user. Returns true. */
  see(place, user = undefined) {
    this.counts.set(place, (this.counts.get(place) ?? 0) + 1);
    if (currentUser.getStore() !== user) this.#mistakes.set(place, `${currentUser.getStore()} instead of ${user}`);
    return true;
  }

  /** Waits until a place has run once for each user. */
  reachedByAll(place) {
    return until(() => this.counts.get(place) >= USERS.length);
  }

  /** Asserts that these places have run, and that no place has run as a wrong user. */
  async expect(...places) {
    const missing = () => places.filter((place) => !this.counts.has(place));
    await until(() => missing().length === 0).catch(() => assert.fail(`These never ran: ${missing()}`));
    assert.deepEqual(Object.fromEntries(this.#mistakes), {});
  }

  get logger() {
    const log = (message, { trace_id: traceId, id } = {}) =>
      this.see(
        `log: ${message}`,
        USERS.find((user) => user === id || traceIdOf(user) === traceId),
      );
    return { level: 'debug', debug: log, info: log, warn: log, error: log };
  }

  /** Every message of this service has the field `user`. */
  define(side) {
    const schema = (name) => ({
      '~standard': { version: 1, validate: (value) => this.see(`${side}: ${name} schema`, value.user) && { value } },
    });
    const [input, output, item] = [schema('input'), schema('output'), schema('item')];
    const methods = {
      get: { input, output, idempotent: true },
      keyed: { input, output, ownerOf: 'user' },
      batch: { input, output },
      list: { input, output: stream(item) },
      upload: { input: stream(schema('upload')), output, idempotent: true },
    };
    return defineService('Rows', methods, { error: schema('error') });
  }

  /** With `hangs`, or for a request with that field, handlers wait until their call is cancelled. */
  service({ hangs = false } = {}) {
    const definition = this.define('server');
    const see = this.see.bind(this);
    async function work(request, { signal, closing }) {
      signal.addEventListener('abort', () => see('handler: abort listener', request.user));
      closing.addEventListener('abort', () => see('handler: closing listener', request.user));
      if ((hangs || request.hangs) && see('hanging handler', request.user) && !signal.aborted)
        await once(signal, 'abort');
      await sleep(2);
    }
    async function get(request, context) {
      see('handler', request.user);
      await work(request, context);
      context.setResponseMetadata({ seen: '' });
      if (request.fails) throw request.fails === 'typed' ? definition.error(request) : new Error('a bug');
      return request;
    }
    return definition.implement({
      get,
      keyed: get,
      batch: batched({ maxItems: 5, maxWaitMs: 5 }, (requests) => see('batch') && requests),
      async *list(request, context) {
        const { user, count } = request;
        try {
          for (let index = 0; index < count; index++) yield see('handler: generator', user) && { user, index };
          await work(request, context);
        } finally {
          see('handler: finally', user);
        }
      },
      async upload(items, context) {
        const all = await readAll(items);
        await work(all[0], context);
        return { user: all[0].user, count: all.length };
      },
    });
  }

  interceptor(side) {
    const see = this.see.bind(this);
    async function* wrap(items, user) {
      try {
        for await (const item of items) yield see(`${side}: interceptor's generator`, user) && item;
      } finally {
        see(`${side}: interceptor's finally`, user);
      }
    }
    return (next) => {
      see(`${side}: interceptor's setup`);
      return async (call) => {
        const { user } = call.metadata;
        see(`${side}: interceptor of ${call.method.name}`, user);
        if (user === undefined) return next(call);
        call.signal?.addEventListener('abort', () => see(`${side}: interceptor's abort listener`, user));
        const response = await next(call);
        // A generator runs in the context of its reader, which a test may choose to be an outsider.
        const isWrapped = isStream(response) && (side === 'server' || !call.request.isReadByOutsider);
        return isWrapped ? wrap(response, user) : response;
      };
    };
  }

  /** Signs in with `enterWith`, so that the user would also stay on any shared socket or timer. */
  get serverOptions() {
    const signIn = (next) => (call) => {
      this.see('server: start of a call');
      currentUser.enterWith(call.metadata.user);
      return next(call);
    };
    return { logger: this.logger, interceptors: [signIn, this.interceptor('server')] };
  }

  /** Returns a function that opens an upload, whose items arrive while the handler waits. */
  source(user) {
    const see = this.see.bind(this);
    return async function* () {
      for (let index = 0; index < 3; index++) yield sleep(2, see('upload source', user) && { user });
    };
  }

  async node(options) {
    const started = await joinCluster({ identity, closeOnSignal: false, server: this.serverOptions, ...options });
    this.#t.after(() => started.close({ graceMs: 0 }));
    return started;
  }

  worker({ hangs, capacity, ...options } = {}) {
    return this.node({ tags: { role: 'worker' }, services: [{ ...this.service({ hangs }), capacity }], ...options });
  }
}
