// Needs its own process: it makes standard error look like a terminal.
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { explain } from '../../../../src/base/errors/explain.ts';
import { createConsoleLogger } from '../../../../src/base/system/console-logger.ts';

const errorWith = (stack, options) => Object.assign(new Error('', options), { stack });
const cause = errorWith('Error: inner\n    at read (C:\\src\\disk.ts:1:2)');
const error = explain(errorWith('TypeError: outer\n    at greet (src/greeter.ts:5:9)', { cause }));

/** Returns the lines that reach standard error or `write`. */
function log(t, fields, { isTTY = true, ...options } = {}) {
  let text = '';
  const write = (line) => (text += line);
  const { mock } = t.mock.method(process.stderr, 'write', write);
  process.stderr.isTTY = isTTY;
  const clock = { wallNow: () => 0 };
  createConsoleLogger({ environment: {}, clock, ...options, write: options.write && write }).error('failed', fields);
  mock.restore();
  return text.trimEnd().split('\n');
}

describe('a stack trace in the log', () => {
  it('has a line for each frame and cause at a terminal, below the other fields', (t) => {
    assert.deepEqual(log(t, { error, method: 'greet' }), [
      '1970-01-01T00:00:00.000Z error failed error="TypeError: outer" method=greet',
      '    at greet (src/greeter.ts:5:9)',
      '  cause: Error: inner',
      '      at read (C:\\src\\disk.ts:1:2)',
    ]);
  });

  for (const [where, options] of [
    ['in a pipe', { isTTY: false }],
    ['as JSON', { format: 'json' }],
    ['with a custom write', { write: true }],
  ])
    it(`stays on one line ${where}`, (t) => {
      assert.equal(log(t, { error }, options).length, 1);
    });

  it("cannot be used by a peer's text to forge an entry or to control the terminal", (t) => {
    const entry = '1970-01-01T00:00:00.000Z error forged';
    const lines = log(t, {
      error: `Error: \n${entry}\n  ${entry}\n    at \r\u001b[2K${entry}\n${entry}`,
      peer: '\n    at x',
    });
    assert.equal(lines.length, 2);
    assert.equal(lines[1], `    at \\u000d\\u001b[2K${entry}\\n${entry}`);
  });
});
