import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, it } from 'node:test';
import { runInNewContext } from 'node:vm';
import { Deferred } from '../../../../src/base/util/wait.ts';
import { type StateStore, StoredState } from '../../../../src/cluster.ts';
import { FakeClock, memoryStore, TestNetwork } from '../../../../src/testing.ts';

const { signal } = new AbortController();
const increment = (count = 0): number => count + 1;
const never = (): Promise<never> => new Promise(() => undefined);

/** A test can replace the methods of `store`. `database` stays as it is. */
function setUp<T = number>() {
  const network = new TestNetwork();
  const database = memoryStore();
  const store: StateStore = { ...database };
  return { network, database, store, state: new StoredState<T>(store, { runtime: network.host('worker') }) };
}

/** Makes the next swap wait until `gate` resolves. `reached` resolves when that swap has begun. */
function holdSwap(store: StateStore) {
  const { swap } = store;
  const gate = new Deferred<void>();
  const reached = new Deferred<void>();
  store.swap = async (...values) => {
    store.swap = swap;
    reached.resolve();
    await gate.promise;
    return swap(...values);
  };
  return { gate, reached: reached.promise };
}

describe('StoredState', () => {
  it('saves, reads and deletes a value', async () => {
    const { state, database } = setUp();
    assert.equal(await state.update('a', increment, signal), 1);
    assert.equal(await database.read('a'), '1');
    assert.equal(await state.get('a'), 1);
    await state.delete('a', signal);
    assert.equal(await state.get('a'), undefined);
  });

  it('runs concurrent updates and deletions of a key in order, with one write', async (t) => {
    const { state, store } = setUp();
    const swap = t.mock.method(store, 'swap');
    const add = (): Promise<number> => state.update('a', increment, signal);
    assert.deepEqual(await Promise.all([add(), add(), state.delete('a', signal), add()]), [1, 2, undefined, 1]);
    assert.equal(swap.mock.callCount(), 1);
  });

  it('keeps nothing of an idle key', async () => {
    const { state, database } = setUp();
    await state.update('a', increment, signal);
    await database.swap('a', '1', '7');
    assert.equal(await state.update('a', increment, signal), 8);
  });

  it('fails the written and the waiting updates after a conflict, and repeats none', async (t) => {
    const { state, store, database } = setUp();
    const { gate, reached } = holdSwap(store);
    const change = t.mock.fn(increment);
    const written = state.update('a', change, signal);
    await reached;
    const waiting = state.update('a', change, signal);
    await database.swap('a', undefined, '7');
    gate.resolve();
    await Promise.all([written, waiting].map((update) => assert.rejects(update, { code: 'UNAVAILABLE' })));
    assert.equal(change.mock.callCount(), 1);
    assert.equal(await state.get('a'), 7);
  });

  it('keeps the changes of a function that throws out of its batch', async () => {
    const { state } = setUp<string[]>();
    const first = state.update('a', () => ['first'], signal);
    const spoil = (list: string[] = []): never => {
      list.push('spoiled');
      throw new Error('refused');
    };
    const refused = assert.rejects(state.update('a', spoil, signal), /refused/);
    const last = state.update('a', (list = []) => [...list, 'last'], signal);
    assert.deepEqual(await Promise.all([first, refused, last]), [['first'], undefined, ['first', 'last']]);
  });

  it('reports no error that depends on a change which was not saved', async () => {
    const { state, store } = setUp();
    store.swap = async () => false;
    const updates = [state.update('a', increment, signal), state.update('a', () => assert.fail('sold out'), signal)];
    await Promise.all(updates.map((update) => assert.rejects(update, { code: 'UNAVAILABLE' })));
  });

  it('does not acknowledge an unchanged value that another worker has replaced', async () => {
    const { state, store } = setUp();
    const replies = ['1', '2'];
    store.read = async () => replies.shift();
    await assert.rejects(
      state.update('a', () => 1, signal),
      { code: 'UNAVAILABLE' },
    );
  });

  it('skips an update whose signal is aborted while it waits', async () => {
    const { state } = setUp();
    const controller = new AbortController();
    const update = state.update('a', increment, controller.signal);
    controller.abort();
    await assert.rejects(update, { name: 'AbortError' });
    assert.equal(await state.get('a'), undefined);
  });

  for (const [method, limitMs] of [
    ['read', 3_000],
    ['swap', 10_000],
  ] as const) {
    it(`frees a key ${limitMs} ms after a ${method} without a reply`, async () => {
      const { state, store, database, network } = setUp();
      store[method] = never;
      await assert.rejects(network.run(state.update('a', increment, signal)), { code: 'UNAVAILABLE' });
      assert.equal(network.clock.now(), limitMs);
      Object.assign(store, database);
      assert.equal(await state.update('a', increment, signal), 1);
    });
  }

  it('ignores a late read that arrives before the overdue timer', async () => {
    const clock = new FakeClock();
    const store = memoryStore();
    store.read = async () => {
      clock.advance(3_000);
      return undefined;
    };
    const state = new StoredState<number>(store, { runtime: { clock } });
    await assert.rejects(state.update('a', increment, signal), /did not respond within 3000 ms/);
  });
});

describe('the input of StoredState', () => {
  const refusedValues: Record<string, unknown> = {
    nothing: undefined,
    'a Map': new Map(),
    'a nested Date': { at: new Date(0) },
    NaN: Number.NaN,
    'a bigint': 1n,
    'a function': { run: increment },
    'undefined in an array': [undefined],
    'an object with toJSON': { toJSON: () => 1 },
  };
  for (const [name, value] of Object.entries(refusedValues)) {
    it(`cannot replace a value with ${name}`, async () => {
      const { state } = setUp<unknown>();
      await state.update('a', () => 'kept', signal);
      await assert.rejects(
        state.update('a', () => value, signal),
        { name: 'TypeError', message: /^Expected/ },
      );
      assert.equal(await state.get('a'), 'kept');
    });
  }

  it('cannot have a cycle, but can have one object in two places', async () => {
    const { state } = setUp<unknown>();
    const shared: unknown[] = [];
    assert.deepEqual(await state.update('a', () => [shared, { shared }], signal), [[], { shared: [] }]);
    shared.push({ shared });
    const update = state.update('a', () => shared, signal);
    await assert.rejects(update, { name: 'TypeError', message: /circular/ });
  });

  it('is refused at its first cycle, although it has countless others', async () => {
    const { state } = setUp<unknown>();
    const players: object[] = [];
    let reads = 0;
    const friends = (): object[] => {
      assert.ok(++reads < 1_000, 'the check follows every path');
      return [...players];
    };
    for (let id = 0; id < 20; id++)
      players.push(Object.defineProperty({}, 'friends', { get: friends, enumerable: true }));
    const update = state.update('a', () => players, signal);
    await assert.rejects(update, { name: 'TypeError', message: /circular/ });
  });

  it('is refused with the name of the property or the index that is not JSON', async () => {
    const { state } = setUp<unknown>();
    const store = (value: unknown): Promise<unknown> => state.update('a', () => value, signal);
    await assert.rejects(store([{ at: new Date(0) }]), /Expected "at" in the state to be plain JSON/);
    await assert.rejects(store({ holes: new Array(1) }), /Expected "0" in the state to be plain JSON/);
  });

  it('can be null, an object of another realm, or a text that UTF-8 cannot hold', async () => {
    const { state, database } = setUp<unknown>();
    await state.update('😀', () => [null, runInNewContext('({ a: 1, b: undefined })'), '\ud800\0'], signal);
    assert.equal(await database.read('😀'), '[null,{"a":1},"\\ud800\\u0000"]');
  });

  it('cannot be an async function, whose rejection stays handled', async () => {
    const update = setUp<unknown>().state.update('a', async () => assert.fail('late'), signal);
    await assert.rejects(update, /cannot be async/);
  });

  it('must have a well-formed key, a function and a signal', async () => {
    const { state } = setUp();
    const calls = [
      state.get(1 as never),
      state.get('\ud800'),
      state.delete('a\udc00', signal),
      state.update('a', 1 as never, signal),
      state.update('a', increment, undefined as never),
    ];
    await Promise.all(calls.map((call) => assert.rejects(call, { code: 'INVALID_ARGUMENT' })));
  });

  it('must have a store and known options', () => {
    assert.throws(() => new StoredState({ get: never } as never), /redisStore/);
    assert.throws(() => new StoredState(memoryStore(), { clock: 1 } as never), /Unknown option/);
    assert.throws(() => new StoredState(memoryStore(), { runtime: {} } as never), /runtime/);
  });

  it('is refused if the key holds no JSON, and the key can be deleted', async () => {
    const { state, database } = setUp();
    await database.swap('a', undefined, 'secret');
    await assert.rejects(state.get('a'), /key "a" to hold JSON/);
    await assert.rejects(state.update('a', increment, signal), /key "a" to hold JSON/);
    await state.delete('a', signal);
    assert.equal(await database.read('a'), undefined);
  });

  it('is refused if the store resolves to the wrong type', async () => {
    const { state, store } = setUp();
    store.swap = async () => ({ rowCount: 0 }) as never;
    await assert.rejects(state.update('a', increment, signal), /true or false, got object/);
    store.read = async () => null as never;
    await assert.rejects(state.get('a'), /undefined for a missing key, got null/);
  });
});

describe('the function of an update', () => {
  it("runs in its own caller's async context, although it shares a write with another's", async () => {
    const { state } = setUp<string[]>();
    const users = new AsyncLocalStorage<string>();
    const addUser = () => state.update('key', (names = []) => [...names, users.getStore()], signal);
    await Promise.all(['ada', 'bob'].map((name) => users.run(name, addUser)));
    users.disable();
    assert.deepEqual(await state.get('key'), ['ada', 'bob']);
  });
});
