// Installs the built package in a temporary project. rpcnet loads BullMQ and ioredis from its own
// place, so a copy is the way to choose their versions.
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { REPOSITORY } from '../../unit/docs/markdown.ts';
import { shell } from '../shell.ts';

const OWN_PACKAGES = join(REPOSITORY, 'node_modules');
const MANIFEST = JSON.parse(readFileSync(join(REPOSITORY, 'package.json'), 'utf8'));

/** The folder with the `bullmq` and `ioredis` to test, which `RPCNET_BULLMQ` can name. */
export const ENGINE: string = process.env.RPCNET_BULLMQ ?? OWN_PACKAGES;

export const PROJECT: string = install({ bullmq: join(ENGINE, 'bullmq'), ioredis: join(ENGINE, 'ioredis') });

export const COMMAND: string = `node ${join(PROJECT, 'node_modules/rpcnet', MANIFEST.bin.rpcnet)}`;

shell(`${COMMAND} certs`, PROJECT);

export const library = await import(pathToFileURL(join(PROJECT, 'library.mjs')).href);

/** Returns a project with the files of ./project, rpcnet, and links to these packages. */
export function install(packages: Readonly<Record<string, string>>): string {
  const project = mkdtempSync(join(tmpdir(), 'rpcnet-jobs-'));
  process.on('exit', () => rmSync(project, { recursive: true, force: true, maxRetries: 3 }));
  cpSync(join(import.meta.dirname, 'project'), project, { recursive: true });
  writeFileSync(join(project, 'package.json'), '{ "type": "module" }');
  for (const name of ['package.json', 'dist'])
    cpSync(join(REPOSITORY, name), join(project, 'node_modules/rpcnet', name), { recursive: true });
  const others = [...Object.keys(MANIFEST.dependencies), 'zod', '@types'].map((name) => [
    name,
    join(OWN_PACKAGES, name),
  ]);
  const links = { 'rpcnet/native': join(REPOSITORY, 'native'), ...Object.fromEntries(others), ...packages };
  for (const [name, target] of Object.entries<string>(links)) {
    mkdirSync(dirname(join(project, 'node_modules', name)), { recursive: true });
    symlinkSync(target, join(project, 'node_modules', name));
  }
  return project;
}

/** Generates and loads the code of a definition with one service, and its OpenAPI document. */
export async function generated(service: string, definition: string) {
  const cwd = mkdtempSync(join(PROJECT, 'definition-'));
  writeFileSync(join(cwd, `${service}.rpc.ts`), definition);
  const options = { cwd, input: '.', output: 'generated', openapi: 'openapi.json', importExtension: 'ts' };
  const { diagnostics } = await library.generate(options);
  if (diagnostics.length > 0) throw new Error(JSON.stringify(diagnostics));
  const code = await import(pathToFileURL(join(cwd, 'generated', service, 'index.ts')).href);
  return { ...code, cwd, document: JSON.parse(readFileSync(join(cwd, 'openapi.json'), 'utf8')) };
}
