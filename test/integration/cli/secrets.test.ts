import assert from 'node:assert/strict';
import { generateKeyPairSync, randomBytes } from 'node:crypto';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { inspect } from 'node:util';
import { Command } from 'commander';
import { methodsCommand } from '../../../src/cli/commands/call.ts';
import { certsCommand } from '../../../src/cli/commands/certs.ts';
import { exposeCommand, gatewayCommand } from '../../../src/cli/commands/models.ts';
import { readKeys } from '../../../src/cli/files/key-files.ts';
import { runCommand } from '../../../src/cli/terminal/run-command.ts';
import { joinCluster } from '../../../src/node/join-cluster.ts';
import { loadIdentity } from '../../../src/transports/certs/load-identity.ts';
import { generatorProject } from '../../support/generator-project.ts';

const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
const pem = String(privateKey.export({ type: 'pkcs8', format: 'pem' }));
const base64 = Buffer.from(pem).toString('base64');
const KEYS = {
  PEM: pem,
  'PEM with a literal \\n': pem.replaceAll('\n', '\\n'),
  'PEM on one line': pem.replaceAll('\n', ' '),
  'PEM in base64': base64,
  'PEM in lines of base64': base64.replace(/.{76}/g, '$&\n'),
  'DER in base64': privateKey.export({ type: 'sec1', format: 'der' }).toString('base64'),
  'a JSON Web Key': JSON.stringify(privateKey.export({ format: 'jwk' })),
};
const TOKENS = { 'a join token': randomBytes(32).toString('hex'), 'an API key': 'sk-local-0123456789abcdef' };
const SEED = '127.0.0.1:1';
const file = join(generatorProject({ 'any.pem': '' }), 'any.pem');

function assertHidden(secret: string, printed: string): void {
  for (const part of secret.match(/[A-Za-z\d+]{16}/g) ?? []) assert.ok(!printed.includes(part), printed);
}

async function errorOf(...args: string[]): Promise<string> {
  const program = new Command('rpcnet');
  for (const create of [methodsCommand, certsCommand, gatewayCommand, exposeCommand]) program.addCommand(create());
  const lines: string[] = [];
  const print = (line: string): void => void lines.push(line);
  assert.equal(await runCommand(program, args, { print, printError: print }), 2);
  return lines.join('\n');
}

describe('a secret in place of a path', () => {
  for (const [form, secret] of Object.entries({ ...KEYS, ...TOKENS })) {
    it(`is in no error of the library or its causes: ${form}`, async () => {
      for (const attempt of [
        () => loadIdentity({ certPath: secret, keyPath: file }),
        () => loadIdentity({ certPath: file, keyPath: secret }),
        () => loadIdentity({ certPath: file, keyPath: Buffer.from(secret) as never }),
        () => loadIdentity({ certPath: file, keyPath: file, caPath: secret }),
        () => joinCluster({ identity: secret }),
        () => joinCluster({ identity: secret, nodeId: 'a' }),
        () => readKeys(secret, 'KEYS'),
      ]) {
        const printed = await attempt().then(() => 'no error', inspect);
        assert.match(printed, /not shown/);
        assertHidden(secret, printed);
      }
    });

    it(`is in no error of a command: ${form}`, async () => {
      for (const args of [
        ...['--ca', '--cert', '--key'].map((flag) => ['methods', SEED, '--json', flag]),
        ['gateway', '--listen', '127.0.0.1:0', '--certs'],
        ['gateway', '--api-keys-file'],
        ['expose', `http://${SEED}`, '--seed', SEED, '--api-key-file'],
      ]) {
        const printed = await errorOf(...args, secret);
        assert.match(printed, /not shown/);
        assertHidden(secret, printed);
      }
      assert.match(await errorOf('gateway', `--api-key=${secret}`), /^error: unknown option '--api-key'/);
    });
  }

  for (const [form, key] of Object.entries(KEYS)) {
    it(`is in no error when it is misplaced, or split by a shell: ${form}`, async () => {
      assertHidden(key, await errorOf('methods', key));
      assertHidden(key, await errorOf('methods', '--key', ...key.trim().split(/\s+/)));
      assertHidden(key, await errorOf('certs', '--out', key));
      assertHidden(key, await errorOf('certs', '--days', key));
      assertHidden(key, await loadIdentity(key as never).then(() => key, inspect));
    });
  }

  it('is hidden even if it is a short API key', async () => {
    await assert.rejects(readKeys('hunter2', 'KEYS'), (error) => !inspect(error).includes('hunter2'));
  });

  it('is told from a mistyped path, which is shown', async () => {
    assert.match(
      await errorOf('methods', SEED, '--key', '/run/secrets/worker-key'),
      /cannot read \/run\/secrets\/worker-key/,
    );
    await assert.rejects(joinCluster({ identity: '/var/lib/rpcnet/certificates/node1' }), /File not found: .*node1/);
    await assert.rejects(readKeys('missing/keys.txt', 'KEYS'), /missing\/keys\.txt/);
  });
});
