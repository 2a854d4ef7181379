// The promise of docs/how-to/changing-a-service.md: if --check-breaking passes, old and new programs do not
// silently misread each other's data.
// More seeds: RPCNET_SIM_SEEDS=2000 npm run test:group -- sim changed-definitions. One seed: RPCNET_SIM_SEED=17.
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { changeText } from '../../../src/codegen/evolution/compare-services.ts';
import { Draw, sourceOf } from '../../support/random-definition.ts';
import { startPair } from '../../support/test-pair.ts';
import { changesBetween, lockAfter, versionOf } from '../../support/two-versions.ts';

const { RPCNET_SIM_SEED: only, RPCNET_SIM_SEEDS: count = 40 } = process.env;
const SEEDS = only ? [Number(only)] : Array.from({ length: Number(count) }, (_, index) => index + 1);

describe('a definition after a few random edits', () => {
  it('exchanges values with the deployed one unless the check fails, and has its layout again when they are undone', async () => {
    let delivered = 0;
    for (const seed of SEEDS) {
      const draw = new Draw(seed);
      // The deployed version has a past, so its order is not that of its source.
      const first = draw.definition();
      const versions = [[1, 2, 3, 4].reduce((past) => draw.edited(past, ['add', 'move', 'move', 'remove']), first)];
      for (let left = 1 + draw.below(3); left > 0; left--) versions.push(draw.edited(versions.at(-1)));
      try {
        delivered += await check(draw, versions, lockAfter([sourceOf(first), sourceOf(versions[0])]));
      } catch (cause) {
        throw new Error(`Seed ${seed}:\n${[first, ...versions].map(sourceOf).join('\n\n')}`, { cause });
      }
    }
    assert.ok(only || delivered > 5 * SEEDS.length, `only ${delivered} calls succeeded`);
  });
});

/** Returns how many calls have succeeded. */
async function check(draw, versions, deployedLock) {
  const sources = versions.map(sourceOf);
  const lock = lockAfter(sources.slice(1), deployedLock);
  assert.equal(lockAfter(sources.slice(-1), lock), lock, 'a second run changes the lock file');
  const undoing = draw.below(2) ? sources.slice(0, -1).reverse() : sources.slice(0, 1);
  assert.deepEqual(changesBetween(deployedLock, lockAfter(undoing, lock)).map(changeText), []);
  const changes = changesBetween(deployedLock, lock);
  if (changes.some(({ verdict }) => verdict === 'breaking')) return 0;
  const old = { definition: versions[0], ...(await versionOf(sources[0], deployedLock)) };
  const next = { definition: versions.at(-1), ...(await versionOf(sources.at(-1), lock)), isNew: true };
  const facts = { draw, report: changes.map(changeText).join('\n') };
  return (await exchange(old, next, facts)) + (await exchange(next, old, facts));
}

async function exchange(caller, worker, { draw, report }) {
  let [received, response, delivered] = [undefined, undefined, 0];
  const handle = (request) => {
    received = request;
    return response;
  };
  const { network, client } = await startPair(
    Object.values(worker.methods).map((method) => ({ kind: 'unary', method, handle })),
  );
  for (const { name, type } of caller.definition.parts) {
    const theirs = worker.definition.parts.find((part) => part.name === name)?.type;
    for (let round = 0; theirs && round < 10; round++) {
      const request = draw.value(type);
      [received, response] = [undefined, draw.value(theirs)];
      const [{ value, reason }] = await network.run(
        Promise.allSettled([client.unary(caller.methods[name], { p: request })]),
      );
      if (received) assertSameMeaning([request, type], [received.p, theirs], { report, isNew: caller.isNew });
      if (reason) assert.equal(reason.code, received ? 'INTERNAL' : 'INVALID_ARGUMENT', reason.message);
      else assertSameMeaning([response, theirs], [value, type], { report, isNew: worker.isNew });
      if (!reason) delivered++;
    }
  }
  return delivered;
}

/** With the exceptions that the manual names. `isNew` says whether the sender has the new definition. */
function assertSameMeaning([sent, sentAs], [got, gotAs], facts) {
  const [from, to] = [sentAs, gotAs].map(withoutNull);
  if (sent === null || typeof sent !== 'object') {
    assert.equal(got, sent);
    if (sent === null || from.kind !== 'enum' || to.kind !== 'enum') return;
    const names = [from.parts[sent].name, to.parts[got].name];
    const isRenamed = facts.report.includes((facts.isNew ? names.toReversed() : names).join(' was renamed to '));
    return assert.ok(names[0] === names[1] || isRenamed, names.join(' has arrived as '));
  }
  for (const key of Object.keys(got)) assert.ok(key in sent, `${key} was not sent`);
  for (const [key, item] of Object.entries(sent)) {
    const [own, other] = [from, to].map((type) => partOf(type, sent, key));
    if (other) assertSameMeaning([item, own.type], [got[key], other.type], facts);
    // A new required property passes the check only in a union without a discriminant.
    else
      assert.ok(
        own.optional || (facts.isNew && facts.report.includes('without their new properties')),
        `${key} was dropped`,
      );
  }
}

function withoutNull(type) {
  return type.kind === 'nullable' ? withoutNull(type.type) : type;
}

function partOf(type, value, key) {
  if (type.type) return type;
  if (key === { tagged: 'tag', untagged: 'owner' }[type.kind]) return { type: { kind: 'scalar' } };
  const { parts } = type.kind === 'tagged' ? type.parts.find(({ name }) => name === value.tag).type : type;
  return parts.find(({ name }) => name === key);
}
