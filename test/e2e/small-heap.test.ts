import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { describe, it } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';

describe('a process with a heap of 256 MB', () => {
  it('refuses messages past the decode budget or the limit of nesting, and says why', async () => {
    const program = fileURLToPath(new URL('../support/decode-in-small-heap.ts', import.meta.url));
    const { stdout } = await promisify(execFile)(process.execPath, [
      '--max-old-space-size=256',
      '--import',
      'tsx',
      program,
    ]);
    const lines = stdout.trim().split('\n');
    assert.equal(lines.pop(), 'nesting: a value is nested more than 64 levels deep');
    assert.equal(lines.length, 8);
    for (const line of lines)
      assert.match(line, /too many small values or colliding keys; send it in several messages$/);
  });
});
