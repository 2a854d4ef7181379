import assert from 'node:assert/strict';
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { REPOSITORY } from '../../unit/docs/markdown.ts';
import { shell, TOOLS } from '../shell.ts';
import { generated, install, library, PROJECT } from './installed.ts';
import { LIMITED, startScene, TOGETHER } from './scene.ts';

const PROGRAM = `import { createRequire } from 'node:module';
  import { createPool } from 'rpcnet/cluster';
  import { Jobs } from 'rpcnet/jobs';
  import { studio } from './studio.mjs';
  const loaded = Object.keys(createRequire(import.meta.url).cache).filter((path) => /node_modules.(bullmq|ioredis)/.test(path));
  try {
    new Jobs(createPool({ seeds: [process.argv[2]] }), studio.methods.charge, { redis: process.argv[3] });
  } catch ({ code, message }) {
    console.log(JSON.stringify({ loaded, code, message }));
  }
  process.exit();`;

const SHOP = `import type { Service, Stream } from 'rpcnet';
  export type ShopError = { kind: 'soldOut'; left: number };
  export interface Part { index: number; at: Date }
  export interface ShopService extends Service<ShopError> {
    order(item: string): Promise<bigint>;
    sweep(): Promise<void>;
    convert(first: number, file: Stream<Uint8Array>): Stream<Part>;
  }`;

const SAME = 'type Same<A, B> = (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false;';

const DEFINED = `import { defineService, stream } from 'rpcnet';
  import { z } from 'zod';
  export const notes = defineService('NotesService', {
    parse: { input: z.object({ text: z.string(), limit: z.int().default(10) }), output: stream(z.object({ word: z.string() })) },
    store: { input: stream(z.instanceof(Uint8Array)), output: z.string() },
    ping: {},
  });`;

const IN_NODE = `import type { ClusterNode, Pool } from 'rpcnet/cluster';
  import { HttpGateway } from 'rpcnet/http';
  import { Jobs, type JobStatus } from 'rpcnet/jobs';
  import { type ShopError, shopMethods } from './generated/shop/index.ts';
  import { notes } from './notes.ts';
  ${SAME}
  declare module 'rpcnet' { interface User { id: string } }
  declare const node: ClusterNode, pool: Pool, file: Blob;
  const redis = 'redis://127.0.0.1', tenant = 'acme';

  await using order = new Jobs(node, shopMethods.order, { redis, storeHeaders: ['authorization'] });
  const job = await order.submit({ item: 'tea' }, { tenant: 7n, user: { id: 'ada' }, key: 'k', metadata: { locale: 'en' } });
  const [total, listed] = [await order.result(job.id, { tenant: 7, timeoutMs: 1 }), await order.list({ tenant, after: job.id })];
  true satisfies Same<[typeof job, typeof total, typeof listed], [JobStatus<string, bigint>, bigint, JobStatus<string, bigint>[]]>;
  listed satisfies JobStatus[];
  listed.unshift(job, await order.cancel(job.id, { tenant }), await order.retry(job.id, { tenant }), await order.remove(job.id, { tenant }));
  for await (const event of order.follow(job.id, { tenant })) if (event.kind === 'status') listed[0] = event.status;
  const typed = await new Jobs<typeof shopMethods.convert, string, ShopError>(node, shopMethods.convert, { redis }).status(job.id, { tenant });
  true satisfies Same<[NonNullable<typeof typed.progress>['at'], NonNullable<typeof typed.error>['details']], [Date, ShopError | undefined]>;
  true satisfies Same<typeof job.state, 'waiting' | 'running' | 'succeeded' | 'failed' | 'cancelled'>;
  // @ts-expect-error: a wrong request
  order.submit({ item: 7 }, { tenant });
  // @ts-expect-error: no tenant
  order.status(job.id, {});
  // @ts-expect-error: a wrong user
  order.submit({ item: 'tea' }, { tenant, user: { id: 7 } });
  // @ts-expect-error: the method takes no file
  order.submit({ item: 'tea' }, { tenant, file });

  const convert = new Jobs(pool, shopMethods.convert, { redis, files: '.', resume: (request, last) => ({ ...request, first: last.index + 1 }) });
  await convert.submit({ first: 0 }, { tenant, file });
  for await (const { at } of convert.watch(job.id, { tenant, from: 1 })) true satisfies Same<typeof at, Date>;
  // @ts-expect-error: no file
  convert.submit({ first: 0 }, { tenant });
  // @ts-expect-error: resume returns a wrong request
  new Jobs(pool, shopMethods.convert, { redis, resume: () => ({ first: '1' }) });

  const parse = new Jobs(node, notes.methods.parse, { redis });
  await parse.submit({ text: 'limit has a default' }, { tenant });
  const { word } = await parse.result(job.id, { tenant });
  true satisfies Same<typeof word, string>;
  await new Jobs(node, notes.methods.store, { redis, files: '.' }).submit(undefined, { tenant, file });
  await new Jobs(node, notes.methods.ping, { redis }).submit(undefined, { tenant });
  await new Jobs(node, shopMethods.sweep, { redis }).submit(undefined, { tenant });

  const gateway = new HttpGateway(node);
  gateway.routes('/convert', convert.methods, { submit: { maxFileBytes: 1 }, status: true, watch: true, result: true, cancel: true, list: true });
  gateway.routes('/parse', parse.methods, { submit: () => ({ tenant }), watch: () => ({ tenant }) });
  // @ts-expect-error: jobs have no such method
  gateway.routes('/order', order.methods, { pause: true });

  type Label = { name: string };
  const named = new Jobs<typeof shopMethods.convert, Label>(node, shopMethods.convert, { redis, onEnd: ({ label }) => label?.name.trim() });
  await named.submit({ first: 0 }, { tenant, file, label: { name: 'a' } });
  (await named.list({ tenant, state: 'failed' })) satisfies JobStatus<Label>[];
  for await (const event of named.follow(job.id, { tenant })) {
    if (event.kind === 'item') true satisfies Same<typeof event.item.at, Date>;
    else true satisfies Same<typeof event.status.label, Label | undefined>;
  }
  gateway.routes('/named', named.methods, { submit: ({ file }) => ({ label: { name: file?.name ?? '' } }), follow: true, remove: true });
  gateway.route('/submit', order.methods.submit, { options: async () => ({ label: 'a', timeoutMs: 1 }) });
  // @ts-expect-error: a wrong label
  named.submit({ first: 0 }, { tenant, file, label: 'a' });
  // @ts-expect-error: a wrong label from a route
  gateway.routes('/named', named.methods, { submit: () => ({ label: 'a' }) });
  // @ts-expect-error: only submit takes a label
  gateway.routes('/order', order.methods, { retry: () => ({ label: 'a' }) });`;

const IN_PAGE = `import { httpClient } from 'rpcnet/browser';
  import type { JobMethods } from 'rpcnet/jobs';
  import type { ShopError, shopMethods } from './generated/shop/index.ts';
  import type { notes } from './notes.ts';
  ${SAME}
  declare const file: File;

  const api = httpClient<JobMethods<typeof shopMethods.convert>, ShopError>('/convert');
  const { id, position } = await api.call('submit', { first: 0 }, { file });
  true satisfies Same<[typeof id, typeof position], [string, number | undefined]>;
  const rows = await api.call('list');
  rows.unshift(await api.call('submit', { first: 0 }, { file }), await api.call('cancel', { id }), await api.call('retry', { id }), await api.call('remove', { id }));
  for await (const event of api.stream('follow', { id })) if (event.kind === 'status') rows[0] = event.status;
  for await (const { at, index } of api.stream('watch', { id, from: 1 })) true satisfies Same<[typeof at, typeof index], [string, number]>;
  for await (const event of httpClient<JobMethods<typeof shopMethods.convert, { at: Date }>>('/').stream('follow', { id })) {
    if (event.kind === 'item') true satisfies Same<typeof event.item.at, string>;
    else event.status.label?.at satisfies string | undefined;
  }
  await api.call('list', { state: 'failed' });
  for (const { progress, error } of await httpClient<JobMethods<typeof shopMethods.convert, string, ShopError>>('/').call('list')) {
    true satisfies Same<NonNullable<typeof progress>['at'], string>;
    error?.details?.left.toFixed();
  }
  (await api.call('list')).map(({ state }) => state === 'cancelled');
  await api.call('cancel', { id }).catch((error) => api.isError(error) && error.details?.left.toFixed());
  // @ts-expect-error: a wrong request
  api.call('submit', { first: [] }, { file });
  // @ts-expect-error: watch is a stream
  api.call('watch', { id });
  // @ts-expect-error: no id
  api.call('status', {});

  const total = await httpClient<JobMethods<typeof shopMethods.order>>('/order').call('result', { id });
  true satisfies Same<typeof total, string>;
  const parse = httpClient<JobMethods<typeof notes.methods.parse>>('/parse');
  await parse.call('submit', { text: 'limit has a default' });
  const { word } = await parse.call('result', { id });
  true satisfies Same<typeof word, string>;
  await httpClient<JobMethods<typeof notes.methods.ping>>('/ping').call('submit');`;

const WITH_OPENAPI = `import type { paths } from './api.ts';
  ${SAME}
  type JsonOf<T extends { responses: { 200: { content: { 'application/json': unknown } } } }> = T['responses'][200]['content']['application/json'];
  true satisfies Same<JsonOf<paths['/convert/submit']['post']>['state'], 'waiting' | 'running' | 'succeeded' | 'failed' | 'cancelled'>;
  true satisfies Same<JsonOf<paths['/convert/list']['get']>[number]['position'], number | undefined>;
  true satisfies Same<JsonOf<paths['/convert/result']['get']>['index'], number>;
  true satisfies Same<paths['/convert/status']['get']['parameters']['query']['id'], string>;`;

/** Compiles `main`, beside the code of both definitions. */
function compile(cwd: string, main: string, options: string): void {
  for (const [name, text] of Object.entries({ 'notes.ts': DEFINED, 'main.ts': main }))
    writeFileSync(join(cwd, name), text);
  const strict =
    '--strict --exactOptionalPropertyTypes --skipLibCheck --noEmit --allowImportingTsExtensions --module nodenext';
  shell(`node ${REPOSITORY}/node_modules/typescript/bin/tsc ${strict} --target es2022 ${options} main.ts`, cwd);
}

describe('the types of rpcnet/jobs', () => {
  it('follow the definition in Node.js', async () => {
    compile((await generated('shop', SHOP)).cwd, IN_NODE, '--lib es2024,esnext.disposable --types node');
  });

  it('follow the definition in a page', async () => {
    compile((await generated('shop', SHOP)).cwd, IN_PAGE, '--lib es2022,dom,dom.asynciterable');
  });

  it('reach a client that openapi-typescript generates', { ...LIMITED, skip: TOGETHER.skip }, async (t) => {
    const scene = await startScene(t);
    const { cwd, document, shopMethods } = await generated('shop', SHOP);
    const jobs = Object.fromEntries(Object.entries(shopMethods).map(([name, method]) => [name, scene.jobs(method)]));
    const gateway = library.createGateway(scene.node, jobs).openapi('/openapi.json', document, { public: true });
    const response = await fetch(`${await scene.listen(gateway)}/openapi.json`);
    writeFileSync(join(cwd, 'served.json'), await response.text());
    shell(`${TOOLS}/.bin/openapi-typescript served.json --output api.ts`, cwd);
    compile(cwd, WITH_OPENAPI, '--lib es2022');
  });
});

describe('the packages of rpcnet/jobs', () => {
  it('are optional peers of any version, so that they never stop an installation', () => {
    const manifest = JSON.parse(readFileSync(join(PROJECT, 'node_modules/rpcnet/package.json'), 'utf8'));
    for (const name of ['bullmq', 'ioredis'])
      assert.deepEqual(
        [manifest.peerDependencies[name], manifest.peerDependenciesMeta[name]],
        ['*', { optional: true }],
      );
  });

  for (const [name, other, versions] of [
    ['bullmq', 'ioredis', ['5.59.9', '7.0.0']],
    ['ioredis', 'bullmq', ['5.3.2', '7.0.0']],
  ])
    it(`are not loaded by the import, and an error says how to install a supported ${name}`, {
      skip: TOGETHER.skip,
    }, async (t) => {
      const { node, redis } = await startScene(t);
      const cwd = install({ [other]: join(REPOSITORY, 'node_modules', other) });
      writeFileSync(join(cwd, 'main.mjs'), PROGRAM);
      const folder = join(cwd, 'node_modules', name);
      for (const version of [undefined, ...versions]) {
        if (version !== undefined) {
          mkdirSync(folder);
          writeFileSync(join(folder, 'package.json'), JSON.stringify({ name, version }));
          writeFileSync(join(folder, 'index.js'), '');
        }
        const { loaded, code, message } = JSON.parse(shell(`node main.mjs ${node.server.address} ${redis.url}`, cwd));
        assert.deepEqual([loaded, code], [[], 'FAILED_PRECONDITION']);
        assert.match(message, new RegExp(`npm install .*${name}`));
        assert.ok(message.includes(version ?? name), message);
        rmSync(folder, { recursive: true, force: true });
      }
    });
});
