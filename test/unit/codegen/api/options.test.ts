import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { checkBreaking, generate, loadConfig, watchDefinitions } from '../../../../src/codegen.ts';

const ignored = (): void => undefined;
const watch = { signal: AbortSignal.abort(), onResult: ignored, onError: ignored };

/** Each call has an option that does not exist. */
const CALLS: readonly (readonly [name: string, option: string, call: () => Promise<unknown>])[] = [
  ['generate', 'outputs', () => generate({ input: '.', outputs: 'out' } as never)],
  ['loadConfig', 'file', () => loadConfig({ file: 'rpcnet.config.json' } as never)],
  ['checkBreaking', 'since', () => checkBreaking({ input: '.', since: 'main' } as never)],
  [
    'watchDefinitions',
    'onerror',
    () => watchDefinitions({ ...watch, options: { input: '.' }, onerror: ignored } as never),
  ],
  [
    'watchDefinitions',
    'options.outputs',
    () => watchDefinitions({ ...watch, options: { input: '.', outputs: 'out' } as never }),
  ],
];

describe('an option that does not exist', () => {
  for (const [name, option, call] of CALLS) {
    it(`is refused by ${name}: ${option}`, async () => {
      await assert.rejects(call(), {
        code: 'INVALID_ARGUMENT',
        message: new RegExp(`^Unknown option \\W${option.replace('.', '\\.')}\\W`, 'u'),
      });
    });
  }
});
