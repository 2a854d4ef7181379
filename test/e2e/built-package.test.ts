import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { describe, it } from 'node:test';
import { REPOSITORY } from '../unit/docs/markdown.ts';

const DIST = join(REPOSITORY, 'dist');

describe('the built package', () => {
  for (const entry of [
    '',
    '/cluster',
    '/http',
    '/browser',
    '/models',
    '/admin',
    '/opentelemetry',
    '/codegen',
    '/testing',
    '/generated',
  ]) {
    it(`loads rpcnet${entry} as the first import, and its classes and functions have their names`, () => {
      const program = `
        const exported = Object.entries(await import('rpcnet${entry}'));
        console.log(exported.filter(([name, value]) => typeof value === 'function' && value.name !== name).map(([name]) => name).join());`;
      assert.equal(
        execFileSync(process.execPath, ['--input-type=module', '-e', program], { cwd: REPOSITORY, encoding: 'utf8' }),
        '\n',
      );
    });
  }

  it('has each class once, and under the name that it has in the sources', () => {
    const written = namesIn(join(REPOSITORY, 'src'), '.ts', /^(?:export )?(?:abstract )?class (\w+)/gm);
    const built = namesIn(DIST, '.js', /^(?:const|var) (?:\w+ = class (?!extends )(\w+)|(\w+) = class )/gm);
    assert.ok(built.includes('RpcError') && built.includes('Server'), 'the classes were not found');
    // What nothing uses is not built.
    assert.deepEqual(
      built,
      written.filter((name) => built.includes(name)),
    );
  });

  it('loads no other package for rpcnet', () => {
    const imports = importsOf('index.js');
    const files = imports.filter((name) => !name.startsWith('node:'));
    assert.deepEqual(
      files.filter((name) => !name.startsWith(DIST)),
      [],
    );
  });

  it('loads few files, since each costs a script more time than its code', () => {
    const counts = ['index.js', 'cluster.js'].map(
      (entry) => importsOf(entry).filter((name) => name.startsWith(DIST)).length,
    );
    assert.ok(Math.max(...counts) <= 20, `rpcnet and rpcnet/cluster load ${counts.join(' and ')} files`);
  });

  for (const entry of [
    'index.js',
    'generated.js',
    'http.js',
    'admin.js',

    'opentelemetry.js',
    'threads/thread-main.js',
    'cluster.js',
  ])
    it(`loads the cluster with ${entry} only if that is its entry`, () => {
      const sources = importsOf(entry).flatMap((name) => (name.startsWith(DIST) ? [readFileSync(name, 'utf8')] : []));
      const hasCluster = sources.some((source) => /^const ClusterMembership = class/m.test(source));
      assert.equal(hasCluster, entry === 'cluster.js');
    });

  it('lets a handler pass its options on to a client of another copy of the package', () => {
    const program = `
      import { Client, Server, createDevelopmentCertificates } from 'rpcnet';
      import other from './dist/commonjs/index.cjs';
      const { ca, node: { cert, key } } = await createDevelopmentCertificates();
      const server = new Server({ cert, key }).registerRaw('T.echo', (bytes) => bytes);
      await server.listen('127.0.0.1:0');
      const [outer, inner] = [Client, other.Client].map((Each) => new Each(server.address, { ca: ca.cert }));
      server.registerRaw('T.relay', (bytes, context) => inner.callRaw('T.echo', bytes, context.callOptions()));
      console.log(Client === other.Client, Buffer.from(await outer.callRaw('T.relay', Buffer.from('ok'))).toString());
      process.exit();`;
    assert.equal(
      execFileSync(process.execPath, ['--input-type=module', '-e', program], { cwd: REPOSITORY, encoding: 'utf8' }),
      'false ok\n',
    );
  });

  it('leaves node:cluster to those who listen', () => {
    assert.equal(importsOf('index.js').includes('node:cluster'), false);
  });

  it('starts the commands with no other package than commander', () => {
    for (const command of ['cli/rpcnet.js', 'cli/rpcnet-gen.js'])
      assert.deepEqual(
        importsOf(command).filter((name) => /^[\w@/-]+$/.test(name)),
        ['commander'],
      );
  });
});

function namesIn(folder: string, extension: string, pattern: RegExp): string[] {
  const files = readdirSync(folder, { recursive: true, encoding: 'utf8' }).filter((file) => file.endsWith(extension));
  const matches = files.flatMap((file) => [...readFileSync(join(folder, file), 'utf8').matchAll(pattern)]);
  return matches.map(([, first, second]) => first ?? second ?? '').sort();
}

/** The files and packages that are loaded together with a file of dist. */
function importsOf(entry: string): string[] {
  const found = new Set([join(DIST, entry)]);
  for (const file of found) {
    if (!file.startsWith(DIST)) continue;
    for (const [, name = ''] of readFileSync(file, 'utf8').matchAll(
      /^(?:import|import .* from|\} from) ['"](.+)['"];$/gm,
    ))
      found.add(name.startsWith('.') ? join(dirname(file), name) : name);
  }
  return [...found];
}
