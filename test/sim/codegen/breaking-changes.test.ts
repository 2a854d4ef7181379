import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ByteWriter } from '../../../src/base/util/byte-writer.ts';
import { changeText } from '../../../src/codegen/evolution/compare-services.ts';
import { checkBreaking } from '../../../src/codegen.ts';
import { writeMethod } from '../../../src/rpc/wire/hello.ts';
import { layoutMethod } from '../../../src/rpc/wire/method-layout.ts';
import { A } from '../../support/evolution-case.ts';
import { changesBetween, lockAfter, versionOf } from '../../support/two-versions.ts';

const list = (count, make) => Array.from({ length: count }, (_, index) => make(index));
const breaks = (before, after) =>
  changesBetween(before, after)
    .filter(({ verdict }) => verdict === 'breaking')
    .map(changeText)
    .join('\n');

/** Returns the breaking changes between the last two versions. */
function breaksOf(...versions) {
  const deployed = lockAfter(versions.slice(0, -1));
  return breaks(deployed, lockAfter(versions.slice(-1), deployed));
}

describe('a removed optional field', () => {
  for (const type of ['string', '{ text: string }', '{ text: string }[]', '{ a: 1 } | { b: 1 }'])
    it(`is breaking if its object gains another field of the type ${type}`, () => {
      assert.match(breaksOf(A(`note?: ${type}`), A(`remark?: ${type}`)), /A\.note may be renamed or moved to remark/u);
    });

  it('is breaking if an earlier field of its type comes back', () => {
    assert.match(breaksOf(A('a?: string'), A('b?: string'), A('a?: string')), /A\.b may be renamed or moved to a/u);
  });

  it('is breaking if the new field has another type', () => {
    assert.match(breaksOf(A('id?: number'), A('ids?: number[]')), /A\.id may be renamed or moved to ids/u);
    assert.match(breaksOf(A('note?: { a: string }'), A('remark?: { b: string }')), /renamed or moved to remark/u);
  });

  it('is breaking if another object gains a field of its name', () => {
    const moved = breaksOf(A('note?: string; b: { id: 1 }'), A('b: { id: 1; note?: string }'));
    assert.match(moved, /A\.note may be renamed or moved to note/u);
  });

  it('is compatible if another object gains a field of another name', () => {
    assert.equal(breaksOf(A('note?: string; b: { id: 1 }'), A('b: { id: 1; remark?: string }')), '');
  });

  it('is breaking if the lock file loses its position', () => {
    const reverted = lockAfter([A('id: string')]);
    for (const versions of [[A('id: string; note?: string')], [A('id: string; note?: string'), A('id: string')]])
      assert.match(breaks(lockAfter(versions), reverted), /A\.note has lost its reserved place/u);
  });
});

describe('a self-describing type', () => {
  const contact = (fields) => A(`to: { email: string; ${fields} } | { phone: string }`);

  it('may not lose one optional property and gain another', () => {
    assert.match(breaksOf(contact('note?: string'), contact('comment?: number')), /may have a renamed property/u);
  });

  it('may not rename a property although another member has it, or accepts the object', () => {
    for (const other of ["{ kind: 'b'; note?: string }", "{ kind: 'a'; more?: 1 }"]) {
      const union = (name) => A(`to: { kind: 'a'; ${name}?: string } | ${other} | { phone: string }`);
      assert.match(breaksOf(union('note'), union('comment')), /may have a renamed property/u);
    }
  });

  it('may lose an optional property, or gain one', () => {
    assert.equal(breaksOf(contact('note?: string'), contact('')), '');
    assert.equal(breaksOf(contact(''), contact('note?: string')), '');
  });

  it('may not gain a nested variant that old programs read as a smaller one', () => {
    const order = (more) => A(`order: { pay: { card: string } ${more} | string } | { gift: string }`);
    assert.match(breaksOf(order(''), order('| { card: string; cvc: string }')), /can arrive as a smaller member/u);
  });

  it('may gain a nested variant that its overlapping members share', () => {
    const message = (more) =>
      A(
        'message: { date: number; entities?: Entity[] } | { date: 0; entities?: Entity[] }',
        `export type Entity = { type: 'bold' } | { type: 'code' } ${more};`,
      );
    assert.equal(breaksOf(message(''), message("| { type: 'time'; at: number }")), '');
  });
});

describe('a large union', () => {
  const literals = (count, more = '') =>
    A(`icon: Icon; ${more}`, `export type Icon = ${list(count, (index) => `'i${index}'`).join('|')};`);
  const variants = (count) => A(`event: ${list(count, (index) => `{ kind: 'k${index}' }`).join('|')}`);

  it('may gain a member, and its neighbors may change', () => {
    assert.equal(breaksOf(literals(700), literals(701, 'note?: string')), '');
  });

  it('may not lose a member', () => {
    assert.match(breaksOf(literals(700), literals(699)), /rejects values that old programs can send/u);
  });

  it('is breaking at its 257th member, with a message that names the limit', () => {
    for (const union of [literals, variants])
      assert.match(breaksOf(union(256), union(257)), /changed from 256 to 257 members, .* limit of 256 /u);
  });
});

describe('a large layout', () => {
  const wide = (fields, more = '') =>
    A(`${list(fields, (index) => `${'f'.repeat(1_000)}${index}: string;`).join('')} ${more}`);

  it('may change above 64 KiB', () => {
    assert.equal(breaksOf(wide(60), wide(60, `${'g'.repeat(9_000)}?: string`)), '');
    assert.equal(breaksOf(wide(70), wide(70, 'note?: string')), '');
  });

  it('may change with 200 self-describing types', () => {
    const unions = (more) => A(`${list(200, (index) => `f${index}: { a${index}: 1 } | { b: 1 };`).join('')} ${more}`);
    assert.equal(breaksOf(unions(''), unions('note?: string')), '');
  });

  it('is measured as it is sent', async () => {
    const deployed = lockAfter([wide(1_100)]);
    const { lock, methods } = await versionOf(wide(1_100, 'note?: string'), deployed);
    const [head, whole] = [new ByteWriter(), new ByteWriter()];
    writeMethod(methods.m, head);
    layoutMethod.response.encode({ method: methods.m, layout: methods.m.schema }, whole);
    assert.match(breaks(deployed, lock), new RegExp(`layout has ${whole.position - head.position} bytes`, 'u'));
  });

  it('leaves a lock file with the key largeLayouts unchanged', () => {
    const lock = JSON.parse(lockAfter([wide(70)]));
    lock.services.TestService = { largeLayouts: true, ...lock.services.TestService };
    const stored = `${JSON.stringify(lock, null, 2)}\n`;
    assert.equal(lockAfter([wide(70)], stored), stored);
  });

  it('may not change above 1 MiB', () => {
    assert.equal(breaksOf(wide(1_100), wide(1_100)), '');
    assert.match(breaksOf(wide(1_100), wide(1_100, 'note?: string')), /limit of 1 MiB/u);
  });
});

describe('checkBreaking', () => {
  it('refuses an accept that is not an array', async () => {
    await assert.rejects(checkBreaking({ input: '.', accept: 'ShopService.find' }), /Expected accept to be an array/u);
  });
});
