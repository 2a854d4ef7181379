import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { announcesClosing, splitServices, withClosing, withServices } from '../../../../src/gossip/swim/services.ts';
import { MAX_TAG_BYTES, MAX_TAGS, tagBytes } from '../../../../src/gossip/swim/tags.ts';

describe('the announced services', () => {
  it('are left out once they would take the tags above the byte limit', () => {
    const withPadding = (length: number) => withServices({ padding: 'x'.repeat(length) }, ['Cache']);
    const fitting = 1_000 + MAX_TAG_BYTES - tagBytes(withPadding(1_000));
    assert.deepEqual(splitServices(withPadding(fitting)).services, ['Cache']);
    assert.deepEqual(Object.keys(withPadding(fitting + 1)), ['padding']);
  });
});

describe('the tag of a closing node', () => {
  it('is hidden, with or without a list of services', () => {
    const tags = { zone: 'a' };
    assert.deepEqual(splitServices(withClosing(tags, true)), { tags });
    assert.deepEqual(splitServices(withClosing(withServices(tags, ['Cache']), true)), { tags, services: ['Cache'] });
  });

  it('is left out if the other tags leave no space', () => {
    const tagsOf = (length: number) => Object.fromEntries(Array.from({ length }, (_, index) => [`t${index}`, '']));
    assert.equal(announcesClosing(withClosing(tagsOf(MAX_TAGS - 1), true)), true);
    assert.deepEqual(withClosing(tagsOf(MAX_TAGS), true), tagsOf(MAX_TAGS));
    const largeTags = { padding: 'x'.repeat(MAX_TAG_BYTES - 12) };
    assert.deepEqual(withClosing(largeTags, true), largeTags);
  });
});
