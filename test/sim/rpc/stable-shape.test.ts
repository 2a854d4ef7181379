import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { setImmediate as nextIteration } from 'node:timers/promises';
import { setFlagsFromString } from 'node:v8';
import { StableShape } from '../../../src/base/util/stable-shape.ts';
import { garbageCollector } from '../../support/collect-garbage.ts';

setFlagsFromString('--allow-natives-syntax');
const hasFastProperties = new Function('value', 'return %HasFastProperties(value)') as (value: unknown) => boolean;
const collectGarbage = garbageCollector();

/** Returns a subclass with enough private fields to become a hash table. */
function withManyFields(base: abstract new () => object): new () => object {
  const fields = Array.from({ length: 20 }, (_, index) => `#field${index} = 0;`);
  return new Function('Base', `return class extends Base { ${fields.join(' ')} }`)(base);
}

/** Returns whether instances are still fast after the first ones have each been collected. */
async function staysFast(subclass: new () => object): Promise<boolean> {
  for (let i = 0; i < 8; i++) {
    new subclass();
    await nextIteration();
    collectGarbage();
  }
  return hasFastProperties(new subclass());
}

describe('a class with a stable shape', () => {
  it('stays fast if its first instances are collected, and so does its subclass', async () => {
    const parent = withManyFields(StableShape);
    assert.ok(await staysFast(parent));
    assert.ok(await staysFast(withManyFields(parent)));
  });
});
