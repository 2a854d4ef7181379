import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, describe, it } from 'node:test';
import { readKeys } from '../../../src/cli/key-files.ts';

describe('a file of API keys', () => {
  const folder = mkdtempSync(join(tmpdir(), 'keys-'));
  after(() => rmSync(folder, { recursive: true }));
  const read = (bytes: Buffer) => {
    writeFileSync(join(folder, 'keys.txt'), bytes);
    return readKeys(join(folder, 'keys.txt'), 'UNUSED');
  };

  for (const encoding of ['utf8', 'utf16le'] as const)
    it(`names a key by the comment after it (${encoding})`, async () => {
      const text = '\uFEFF# The keys of the team\r\nplain\r\n\r\n  a#b,"c"  \r\nsk-1 # Zoë Smith\r\nsk-2\t#ci\r\nsk-3 #\r\n';
      const expected = ['plain', 'a#b,"c"', { key: 'sk-1', name: 'Zoë Smith' }, { key: 'sk-2', name: 'ci' }, 'sk-3'];
      assert.deepEqual(await read(Buffer.from(text, encoding)), expected);
    });

  it('is refused with the line, and without the key', async () => {
    await assert.rejects(
      read(Buffer.from('good\nsecret Alice\n')),
      ({ message }: Error) => /keys\.txt, line 2: /.test(message) && !/secret/.test(message),
    );
  });
});
