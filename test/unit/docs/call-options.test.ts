import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { readDocument, sectionOf, tableRows } from './markdown.ts';

describe('docs/reference/call-options.md', () => {
  it('lists every public option of a call, and no other', () => {
    const [, ...rows] = tableRows(sectionOf(readDocument('docs/reference/call-options.md'), 'Options'));
    const listed = rows.map(([name = '']) => name.replaceAll('`', ''));
    assert.deepEqual(listed.sort(), ['CallOptions', 'StreamOptions'].flatMap(publicMembersOf).sort());
  });
});

/** Reads the source, because tests run without a type check. */
function publicMembersOf(name: string): string[] {
  const body = new RegExp(`^export interface ${name}\\b.*?^}`, 'ms').exec(
    readDocument('src/rpc/calls/channel.ts'),
  )?.[0];
  assert.ok(body, `There is no interface ${name}`);
  const members = body.matchAll(/^ {2}(?:readonly )?(\w+)\??[:(<]/gm);
  return Array.from(members, ([, member = '']) => member);
}
