import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { generateFromText } from '../../../support/generate-from-text.ts';

function generate(tags, parameters) {
  const head =
    "import type { Service, Stream, uint32 } from 'rpcnet'; export type Id = string; export interface Note { id: Id; to?: string }";
  return generateFromText({
    'a.rpc.ts': `${head}\nexport interface AService extends Service {\n/** ${tags} */\nm(${parameters}): Promise<void> }`,
  });
}
const codecOf = ({ files }) => files.find(({ path }) => path.endsWith('codec.ts')).text;

describe('@ownerOf', () => {
  for (const [tags, parameters, path] of [
    ['@ownerOf id @safe', 'text: string, id: Id', 'id'],
    ['@idempotent @ownerOf id @max id 9', 'id: uint32', 'id'],
    ['@ownerOf id', "id: 'a' | 'b'", 'id'],
    ['@ownerOf note.id', 'note: Note, text: string', 'note.id'],
    ['@ownerOf id', 'note: Note', 'note.id'],
    ['@ownerOf note.id', "note: { kind: 'a'; id: bigint } | { kind: 'b'; id: string }", 'note.id'],
  ])
    it(`finds ${path} for ${tags} in (${parameters})`, () =>
      assert.ok(codecOf(generate(tags, parameters)).includes(`ownerOf: '${path}',`)));

  for (const [tags, parameters, message] of [
    ['@ownerOf', 'id: string', /needs the name/],
    ['@ownerOf room', 'id: string', /got 'room'/],
    ['@ownerOf note.id.length', 'note: Note', /needs the name/],
    ['@ownerOf note.to', 'note: Note', /required string or integer/],
    ['@ownerOf note.id', 'note?: Note', /required string or integer/],
    ...['id?: string', 'id: number', 'id: string | null', 'id: Date', 'id: Note'].map((one) => [
      '@ownerOf id',
      one,
      /required string or integer/,
    ]),
    ['@ownerOf id', 'id: string, file: Stream<Uint8Array>', /upload/],
    ['@ownerOf a @ownerOf b', 'a: string, b: string', /one '@ownerOf' at most/],
    ['@ownerof id', 'id: string', /unknown tag/],
  ])
    it(`refuses ${tags} in (${parameters})`, () =>
      assert.match(generate(tags, parameters).diagnostics[0].message, message));

  it('changes neither the fingerprint nor the lock file', () => {
    const [tagged, plain] = ['@ownerOf id', '']
      .map((tags) => generate(tags, 'id: string'))
      .map((result) => [/fingerprint: .*/.exec(codecOf(result))[0], result.locks[0].text]);
    assert.deepEqual(tagged, plain);
  });
});
