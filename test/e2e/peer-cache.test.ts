import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import type { ProgramProcess } from '../../examples/cluster/demo/program-process.ts';
import { freePorts } from '../support/free-ports.ts';
import { SteadyLoad } from '../support/steady-load.ts';
import { endOf, Tutorial } from './tutorial.ts';

interface Peer {
  readonly program: ProgramProcess;
  readonly url: string;
}

const KEYS = Array.from({ length: 90 }, (_, index) => `${index % 2 === 0 ? 'users' : 'prices'}/${index}`);

describe('the peer cache example', () => {
  let tutorial: Tutorial;
  let seeds: string[];
  let ada: Peer;
  let ben: Peer;
  let cleo: Peer;

  before(async () => {
    tutorial = await Tutorial.create();
    seeds = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
    ada = await start('ada', seeds[0]);
    [ben, cleo] = await Promise.all([start('ben', seeds[1]), start('cleo')]);
    await agreedOwners([ada, ben, cleo]);
  });

  after(() => tutorial?.close());

  it('returns at every peer what was stored at one', async () => {
    await fill(ada, 'a');
    for (const peer of [ada, ben, cleo])
      assert.deepEqual(
        await valuesAt(peer),
        KEYS.map((key) => `a ${key}`),
      );
  });

  it('invalidates a prefix at all peers, the asked one included', async () => {
    await fill(ada, 'b');
    const response = await fetch(`${ben.url}/users/`, { method: 'DELETE' });
    assert.match(await response.text(), /^ada: dropped [1-9]\d*\nben: dropped [1-9]\d*\ncleo: dropped [1-9]\d*\n$/);
    assert.deepEqual(
      await valuesAt(cleo),
      KEYS.map((key) => (key.startsWith('users/') ? undefined : `b ${key}`)),
    );
  });

  it("loses only a killed peer's keys, and fails no request", async (t) => {
    const owners = await agreedOwners([ada, ben, cleo]);
    await fill(ben, 'c');
    const load = new SteadyLoad(8, async (index) => {
      const at = index % KEYS.length;
      const { value } = await read(Math.floor(index / KEYS.length) % 2 === 0 ? ben : cleo, KEYS[at] as string);
      if (value !== undefined || owners[at] !== 'ada') assert.equal(value, `c ${KEYS[at]}`);
    });
    t.after(() => load.stop());
    await load.runs(2 * KEYS.length);
    ada.program.kill('SIGKILL');
    await agreedOwners([ben, cleo]);
    await load.runs(2 * KEYS.length);
    assert.deepEqual(await load.stop(), []);
    const expected = KEYS.map((key, at) => (owners[at] === 'ada' ? undefined : `c ${key}`));
    for (const peer of [ben, cleo]) assert.deepEqual(await valuesAt(peer), expected);
  });

  it('has no stale value for a key that moved to a new peer and back', async () => {
    await fill(ben, 'old');
    const dan = await start('dan');
    const owners = await agreedOwners([ben, cleo, dan]);
    await fill(ben, 'new');
    dan.program.kill('SIGTERM');
    assert.equal(await endOf(dan.program), 0);
    await agreedOwners([ben, cleo]);
    assert.deepEqual(
      await valuesAt(cleo),
      KEYS.map((key, at) => (owners[at] === 'dan' ? undefined : `new ${key}`)),
    );
  });

  it('loses no write at a seed that has just restarted', async () => {
    ada = await start('ada', seeds[0]);
    await fill(ada, 'd');
    await agreedOwners([ada, ben, cleo]);
    assert.deepEqual(
      await valuesAt(cleo),
      KEYS.map((key) => `d ${key}`),
    );
  });

  async function start(name: string, listen = '127.0.0.1:0'): Promise<Peer> {
    const program = tutorial.start('../peer-cache/peer.ts', {
      NAME: name,
      PORT: '0',
      LISTEN: listen,
      SEED: seeds.join(),
    });
    const [, url = ''] = await program.waitForLine(/ is at (\S+), /);
    return { program, url };
  }
});

/** Waits until the peers name the same owner for each key, with as many owners as peers, and returns the owners. */
async function agreedOwners(peers: readonly Peer[]): Promise<readonly string[]> {
  for (const endsAt = Date.now() + 120_000; Date.now() < endsAt; await sleep(100)) {
    const views = await Promise.all(peers.map(async (peer) => (await readAll(peer)).map(({ owner }) => owner)));
    const [first = []] = views;
    if (new Set(first).size === peers.length && views.every((view) => view.join() === first.join())) return first;
  }
  return assert.fail('the peers do not agree on the owners');
}

async function fill({ url }: Peer, version: string): Promise<void> {
  for (const key of KEYS)
    assert.equal((await fetch(`${url}/${key}`, { method: 'PUT', body: `${version} ${key}` })).status, 204);
}

async function valuesAt(peer: Peer): Promise<readonly (string | undefined)[]> {
  return (await readAll(peer)).map(({ value }) => value);
}

async function readAll(peer: Peer): Promise<readonly Entry[]> {
  const entries: Entry[] = [];
  for (const key of KEYS) entries.push(await read(peer, key));
  return entries;
}

interface Entry {
  readonly owner: string;
  readonly value: string | undefined;
}

async function read({ url }: Peer, key: string): Promise<Entry> {
  const response = await fetch(`${url}/${key}`);
  const text = await response.text();
  assert.ok(response.status === 200 || response.status === 404, `${key}: ${response.status} ${text}`);
  return { owner: response.headers.get('x-owner') ?? '', value: response.ok ? text : undefined };
}
