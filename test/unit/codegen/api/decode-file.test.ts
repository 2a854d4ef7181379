import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { createFileDecoder, decodeFile } from '../../../../src/codegen/api/decode-file.ts';

const TEXT = 'size\r\nGröße 😀';
const utf16 = (text: string): Buffer => Buffer.from(text, 'utf16le');

describe('a text file', () => {
  for (const [form, bytes] of Object.entries({
    'UTF-8': Buffer.from(TEXT),
    'UTF-8 with a byte order mark': Buffer.from(`\uFEFF${TEXT}`),
    'UTF-16': utf16(`\uFEFF${TEXT}`),
    'UTF-16, big-endian': utf16(`\uFEFF${TEXT}`).swap16(),
  })) {
    it(`is read in ${form}`, () => assert.equal(decodeFile(bytes, 'a.txt'), TEXT));

    it(`is read in ${form} when a chunk ends inside a character`, () => {
      const decode = createFileDecoder('a.txt');
      assert.equal(decode(bytes.subarray(0, -1), { stream: true }) + decode(bytes.subarray(-1)), TEXT);
    });
  }

  for (const [form, bytes] of Object.entries({
    'Windows-1252': Buffer.from('size\nGröße', 'latin1'),
    'UTF-16 without a byte order mark': utf16('size'),
    'UTF-32': utf16('\uFEFF\0s\0'),
    'UTF-16 to which UTF-8 was appended': Buffer.concat([utf16('\uFEFFa'), Buffer.from('\n')]),
  })) {
    it(`is refused in ${form}`, () =>
      assert.throws(() => decodeFile(bytes, 'a.txt'), /a\.txt is not UTF-8.*save it as UTF-8/));
  }

  it('has its invalid bytes replaced if it is decoded without a name', () => {
    assert.equal(decodeFile(Buffer.from('a // café', 'latin1')), 'a // caf\uFFFD');
  });
});
