import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { withFlagNames } from '../../../../src/cli/terminal/flag-names.ts';

describe('a message of a command', () => {
  for (const [message, expected] of [
    ['If they are starting, raise waitForWorkerMs', 'If they are starting, raise --wait'],
    ['Expected paths to be a path such as /predict', 'Expected --path to be a path such as /predict'],
    ["or use TLS with transport: 'tls'", 'or use TLS with --transport tls'],
    ['Set serverName to a name in the certificate', 'Set --server-name to a name in the certificate'],
    ['It lists no models, and has no health', 'It lists no models, and has no health'],
  ] as const)
    it(`says "${expected}"`, () => assert.equal(withFlagNames(message), expected));
});
