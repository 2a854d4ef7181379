import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { describe, it } from 'node:test';

describe('the default logger', () => {
  it('does not end the process when the reader of standard error is gone', async () => {
    const url = new URL('../../../src/base/system/console-logger.ts', import.meta.url).href;
    const script = `import { systemLogger } from ${JSON.stringify(url)};
      for (let turn = 0; turn < 3; turn++) {
        for (let line = 0; line < 20; line++) systemLogger.error('lost');
        await new Promise(setImmediate);
      }`;
    const child = spawn(
      process.execPath,
      ['--import', import.meta.resolve('../../support/load-typescript.mjs'), '--input-type=module', '-e', script],
      {
        stdio: ['ignore', 'ignore', 'pipe'],
      },
    );
    child.stderr.destroy();
    assert.deepEqual(await once(child, 'exit'), [0, null]);
  });
});
