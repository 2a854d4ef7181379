import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { describe, it } from 'node:test';
import { KINDS_MODEL } from '../support/computed-kinds.ts';
import { generatorProject } from '../support/generator-project.ts';
import { modelProject } from '../support/model-project.ts';
import { packInto } from '../support/packed-package.ts';
import { codeBlocks, REPOSITORY, readDocument } from '../unit/docs/markdown.ts';
import { shell, TOOLS } from './shell.ts';

const SCHEMA = `
import { relations } from 'drizzle-orm';
import { integer, jsonb, pgTable, serial, text, timestamp } from 'drizzle-orm/pg-core';
export const users = pgTable('users', {
  id: serial().primaryKey(),
  /** The full name. */
  name: text().notNull(),
  nickname: text(),
  joined: timestamp({ withTimezone: true }).notNull(),
  settings: jsonb().$type<{ theme: 'light' | 'dark'; sizes: number[] }>().notNull(),
});
export const posts = pgTable('posts', { id: serial().primaryKey(), author: integer().notNull().references(() => users.id), body: jsonb() });
export const usersRelations = relations(users, ({ many }) => ({ posts: many(posts) }));
export const postsRelations = relations(posts, ({ one }) => ({ user: one(users, { fields: [posts.author], references: [users.id] }) }));`;

/** The file that the row's type comes from also imports the generated code. */
const WORKER = `
import { PGlite } from '@electric-sql/pglite';
import { drizzle } from 'drizzle-orm/pglite';
import { loadIdentity, Server } from 'rpcnet';
import { blogService } from './generated/blog/index.js';
import { userService } from './generated/user/index.js';
import * as schema from './schema.js';
const client = new PGlite();
const db = drizzle({ client, schema });
export const authors = () => db.query.users.findMany({ with: { posts: true } });
await client.exec(\`create table users (id serial primary key, name text not null, nickname text, joined timestamptz not null, settings jsonb not null);
  create table posts (id serial primary key, author integer not null references users, body jsonb)\`);
const server = new Server(await loadIdentity('certs'));
server.register(userService({ find: (id) => db.query.users.findFirst({ where: (user, { eq }) => eq(user.id, id) }) }));
server.register(blogService({
  authors,
  async add(user, post) {
    await db.insert(schema.users).values(user);
    await db.insert(schema.posts).values(post);
  },
}));
await server.listen('127.0.0.1:0');
process.send?.(server.address);
process.on('disconnect', () => process.exit());`;

const DEFINITION = `
import type { posts, users } from '@shop/db';
import type { Service } from 'rpcnet';
import type { authors } from './worker.js';
export interface BlogService extends Service {
  add(user: typeof users.$inferInsert, post: typeof posts.$inferInsert): Promise<void>;
  authors(): Promise<Awaited<ReturnType<typeof authors>>>;
}`;

const CALLER = `
import assert from 'node:assert/strict';
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { Client, loadIdentity } from 'rpcnet';
import { BlogClient } from './generated/blog/index.js';
import { UserClient } from './generated/user/index.js';
const worker = fork('dist/worker.js');
const [address] = await once(worker, 'message');
const client = new Client(address, await loadIdentity('certs'));
const user = { name: 'Ada', joined: new Date(1234567), settings: { theme: 'dark' as const, sizes: [1, 2] } };
const post = { author: 1, body: { lines: ['a', null, 1.5] } };
await new BlogClient(client).add(user, post);
assert.deepEqual(await new BlogClient(client).authors(), [{ ...user, id: 1, nickname: null, posts: [{ ...post, id: 1 }] }]);
console.log(await new UserClient(client).find(1));
await client.close();
worker.disconnect();`;

const tool = (name) => `scripts/ecosystem/node_modules/${name}`;
const versionIn = (folder) => JSON.parse(readFileSync(`${REPOSITORY}/${folder}/package.json`, 'utf8')).version;

describe('database models', () => {
  it('come from PGlite through Drizzle, in a fresh checkout of a pnpm workspace', () => {
    const home = generatorProject({});
    const folders = [
      'node_modules/typescript',
      'node_modules/@types/node',
      tool('drizzle-orm'),
      tool('@electric-sql/pglite'),
    ];
    const shared = Object.fromEntries(folders.map((folder) => [folder.split('node_modules/')[1], versionIn(folder)]));
    const compilerOptions = {
      strict: true,
      module: 'nodenext',
      types: ['node'],
      skipLibCheck: true,
      declaration: true,
    };
    const member = (name, build, more) => ({
      [`${name}/tsconfig.json`]: JSON.stringify({
        compilerOptions: { ...compilerOptions, rootDir: 'src', outDir: 'dist' },
      }),
      [`${name}/package.json`]: JSON.stringify({
        name: `@shop/${name}`,
        type: 'module',
        exports: './dist/schema.js',
        scripts: { build },
        dependencies: { ...shared, ...more },
      }),
    });
    const workspace = generatorProject({
      'pnpm-workspace.yaml': 'packages: [db, app]',
      ...member('db', 'tsc'),
      ...member('app', 'rpcnet-gen --input src && tsc', {
        '@shop/db': 'workspace:*',
        rpcnet: `file:${packInto(home)}`,
      }),
      'db/src/schema.ts': SCHEMA,
      'app/src/schema.ts': "export * from '@shop/db';",
      'app/src/user.rpc.ts': codeBlocks(readDocument('docs/reference/types.md'), 'ts').find((text) =>
        text.includes('$inferSelect'),
      ),
      'app/src/blog.rpc.ts': DEFINITION,
      'app/src/worker.ts': WORKER,
      'app/src/caller.ts': CALLER,
    });
    shell(`${TOOLS}/.bin/pnpm install --no-frozen-lockfile --store-dir ${home}/store`, workspace);
    assert.doesNotMatch(shell(`${TOOLS}/.bin/pnpm --recursive build`, workspace), /warning/u);
    const printed = shell(
      'npx rpcnet-gen --input src --check && npx rpcnet certs && node dist/caller.js',
      `${workspace}/app`,
    );
    assert.match(printed, /^\{ id: 1, name: 'Ada' \}$/mu);
  });

  it('give the same files with TypeScript 5, 6 and 7', async () => {
    const model = `${KINDS_MODEL}${SCHEMA}
      import type { InferSelectModel } from 'drizzle-orm';
      import type { ColumnType, Generated, Insertable, Selectable } from 'kysely';
      interface PetTable { id: Generated<number>; kind: 'dog' | 'cat'; born: ColumnType<Date, string | undefined, never>; name: string | null }
      export type Pet = Selectable<PetTable>;
      export type NewPet = Insertable<PetTable>;
      export type User = InferSelectModel<typeof users>;
      export type NewPost = typeof posts.$inferInsert;`;
    const packages = { valibot: 'node_modules/valibot', 'drizzle-orm': tool('drizzle-orm'), kysely: tool('kysely') };
    const results = [];
    for (const typescript of [tool('typescript-5'), 'node_modules/typescript-6', 'node_modules/typescript']) {
      const project = modelProject({ packages: { ...packages, typescript } });
      assert.deepEqual(await project.problems(model), [], typescript);
      results.push(
        ['src/shop.rpc.lock.json', 'src/generated/shop/codec.ts', 'openapi.json'].map(project.read).join(''),
      );
    }
    assert.match(results[0], /The full name\./u);
    for (const result of results) assert.equal(result, results[0]);
  });
});
