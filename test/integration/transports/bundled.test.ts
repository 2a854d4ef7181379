import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { copyFileSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, describe, it } from 'node:test';
import { buildSync } from 'esbuild';

const REPOSITORY = join(import.meta.dirname, '../../..');
const BINARIES = join(REPOSITORY, 'native/prebuilds');

/** Prints which protocol a call took, after the warnings in the log. */
const PROGRAM = `
  import { Client, createDevelopmentCertificates, Server } from './src/index.ts';
  async function main() {
    const { node, ca } = await createDevelopmentCertificates();
    const warn = (message, { reason }) => console.log(message, reason);
    const logger = { debug() {}, info() {}, error() {}, warn };
    const server = new Server({ ...node, logger }).registerRaw('Echo.bytes', (bytes) => bytes);
    const client = await Client.connect(await server.listen('127.0.0.1:0'), { ca: ca.cert, logger });
    console.log(String(await client.callRaw('Echo.bytes', Buffer.from('answered'))));
    await client.close();
    await server.close();
  }
  main();
`;

describe('a bundle that contains the library', () => {
  const folders: string[] = [];
  after(() => {
    for (const folder of folders) rmSync(folder, { recursive: true });
  });

  for (const [format, name] of [
    ['cjs', 'program.cjs'],
    ['esm', 'program.mjs'],
  ] as const) {
    it(`uses QUIC with the binary beside it, else TLS, and says what to copy (${format})`, () => {
      const folder = mkdtempSync(join(tmpdir(), 'rpcnet-bundle-'));
      folders.push(folder);
      const stdin = { contents: PROGRAM, resolveDir: REPOSITORY };
      const banner = {
        js: format === 'esm' ? "import { createRequire } from 'node:module'; const require = createRequire(import.meta.url);" : '',
      };
      buildSync({ stdin, bundle: true, platform: 'node', format, banner, outfile: join(folder, name), logLevel: 'error' });
      const run = (): string[] => execFileSync(process.execPath, [name], { cwd: folder, encoding: 'utf8' }).trim().split('\n');

      const [listening, answer] = run();
      assert.match(listening ?? '', /calls use TLS here, .*copy node_modules\/rpcnet\/native\/prebuilds\/\S+\.node to /);
      assert.equal(answer, 'answered');

      for (const file of readdirSync(BINARIES))
        if (file.startsWith(`${process.platform}-${process.arch}`)) copyFileSync(join(BINARIES, file), join(folder, file));
      assert.deepEqual(run(), ['answered']);
    });
  }
});
