import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { splitServices, withServices } from '../../../../src/cluster/swim/services.ts';
import { MAX_TAG_BYTES, tagBytes } from '../../../../src/cluster/swim/tags.ts';

describe('the announced services', () => {
  it('are left out once they would take the tags above the byte limit', () => {
    const withPadding = (length: number) => withServices({ padding: 'x'.repeat(length) }, ['Cache']);
    const fitting = 1_000 + MAX_TAG_BYTES - tagBytes(withPadding(1_000));
    assert.deepEqual(splitServices(withPadding(fitting)).services, ['Cache']);
    assert.deepEqual(Object.keys(withPadding(fitting + 1)), ['padding']);
  });
});
