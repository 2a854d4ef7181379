import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { hashText } from '../../../src/base/util/hash-text.ts';
import { mix } from '../../../src/pool/routing/rendezvous.ts';
import { KeyOwners } from '../../../src/pool/workers/key-owners.ts';
import { WorkerRegistry } from '../../../src/pool/workers/worker-registry.ts';
import { FakeMembership, node } from '../pool/routing/fake-membership.ts';
import { readDocument, sectionOf, tableRows } from './markdown.ts';

describe('the test vectors of owners in protocol.md', () => {
  it('are what callers compute', () => {
    const section = sectionOf(readDocument('docs/internals/protocol.md'), 'Test vectors of owners');
    const hex = (hash: number) => `\`${hash.toString(16).padStart(8, '0')}\``;
    const owners = new KeyOwners(
      new WorkerRegistry(new FakeMembership(node('a'), node('b'), node('c'))),
      'Cache',
      undefined,
    );
    const rows = tableRows(section).slice(1);
    assert.equal(rows.length, 4);
    for (const nodeId of 'abc') assert.ok(section.includes(hex(hashText(nodeId))));
    for (const [quoted = '', ...documented] of rows) {
      const key = JSON.parse(quoted.slice(1, -1));
      const scores = [...'abc'].map((nodeId) => hex(mix(hashText(key) ^ hashText(nodeId))));
      assert.deepEqual(documented, [hex(hashText(key)), ...scores, `\`${owners.ownerOf(key)?.nodeId}\``]);
    }
  });
});
