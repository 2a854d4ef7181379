import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { describe, it } from 'node:test';
import { promisify } from 'node:util';

describe('the open files of a process', { skip: process.platform !== 'linux' && 'needs /proc' }, () => {
  it('are counted against the real limit, also when none is left', async () => {
    const script = `import { openSync } from 'node:fs';
      import { resolveRuntime } from './src/rpc/runtime/runtime.ts';
      const { readOpenFiles } = resolveRuntime({});
      const { stdout } = process;
      const before = readOpenFiles();
      for (let count = 0; count < 10; count++) openSync('/dev/null');
      const added = readOpenFiles().count - before.count;
      try { for (;;) openSync('/dev/null'); } catch {}
      const { count, limit } = readOpenFiles();
      stdout.write([before.limit, added, count >= limit].join());`;
    const command =
      'ulimit -n 200 && exec "$0" --import ./test/support/load-typescript.mjs --input-type=module -e "$1"';
    const { stdout } = await promisify(execFile)('sh', ['-c', command, process.execPath, script]);
    assert.equal(stdout, '200,10,true');
  });
});
