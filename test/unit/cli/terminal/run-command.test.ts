import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Command } from 'commander';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { runCommand } from '../../../../src/cli/terminal/run-command.ts';

describe('a command that fails', () => {
  it('prints the words of a server without what could steer the terminal', async () => {
    const printed: string[] = [];
    const command = new Command('test').action(() => {
      throw new RpcError('PERMISSION_DENIED', 'no \u001b]0;title\u0007 \u009b31m \u202e');
    });
    const code = await runCommand(command, [], { print: assert.fail, printError: (line) => void printed.push(line) });
    assert.deepEqual([code, printed], [2, ['error: no \ufffd]0;title\ufffd \ufffd31m \ufffd']]);
  });
});
