import assert from 'node:assert/strict';
import { test } from 'node:test';
import fc from 'fast-check';
import { ValueMismatch } from '../../../../src/codecs/binary/mismatch.ts';
import { conform } from '../../../../src/codecs/described/conform.ts';
import { prepareType } from '../../../../src/codecs/described/prepared-type.ts';
import { compareLayouts } from '../../../../src/codecs/layout/compare-layouts.ts';
import { readLayoutType } from '../../../../src/codecs/layout/layout.ts';
import { compareDescribed } from '../../../../src/codegen/evolution/subtypes.ts';

const NAMES = ['a', 'b', 'c', 'd'];
const anyPresence = fc.constantFrom(undefined, ':', '?:');
const anyMember = fc.record(Object.fromEntries(NAMES.map((name) => [name, anyPresence])));
const anyEdit = fc.tuple(fc.array(anyMember, { minLength: 2, maxLength: 3 }), fc.constantFrom(...NAMES), anyPresence);

test('an edit of a union is reported exactly if a value loses a property that both versions have, or that the new one requires', () => {
  let reported = 0;
  for (const [before, name, presence] of fc.sample(anyEdit, { numRuns: 1_000, seed: 1 })) {
    const after = before.with(0, { ...before[0], [name]: presence });
    const schemas = [before, after].map((union) => ({ kind: 'unary', request: typeOf(union), types: new Map() }));
    const change = compareLayouts(...schemas, { compareDescribed })[0]?.change;
    if (change === 'valuesRemoved') continue;
    assert.equal(
      change === 'propertiesLost',
      loses(before, after) || loses(after, before, true),
      JSON.stringify([before, after]),
    );
    if (change === 'propertiesLost') reported++;
  }
  assert.ok(reported > 20, `only ${reported} edits were reported`);
});

function typeOf(union) {
  const members = union.map(
    (member) => `{${NAMES.filter((name) => member[name]).map((name) => `${name}${member[name]}1`)}}`,
  );
  return readLayoutType(`anyOf(${members})`);
}

function loses(sender, receiver, isSenderNew = false) {
  const type = prepareType(typeOf(receiver));
  return sender.some((member, index) =>
    valuesOf(member).some((value) => {
      try {
        const received = conform(value, type, { resolve: (reference) => reference });
        const isExpected = (name) => receiver[index][name] || (isSenderNew && member[name] === ':');
        return Object.keys(value).some((name) => isExpected(name) && !(name in received));
      } catch (error) {
        assert.ok(error instanceof ValueMismatch);
        return false;
      }
    }),
  );
}

function valuesOf(member) {
  let values = [{}];
  for (const name of NAMES.filter((one) => member[one]))
    values = [...(member[name] === '?:' ? values : []), ...values.map((value) => ({ ...value, [name]: 1 }))];
  return values;
}
