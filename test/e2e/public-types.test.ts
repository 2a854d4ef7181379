import assert from 'node:assert/strict';
import { symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { compile, compiledProject } from '../support/compiled-project.ts';
import { strictOptions } from '../support/strict-options.ts';
import { REPOSITORY } from '../unit/docs/markdown.ts';

const SERVICE = `
import { type AllowUndefined, type CallContext, type CallOptions, defineService, type StandardSchema, type StreamOptions, type StreamSource, stream } from 'rpcnet';
import { z } from 'zod';

const service = defineService('S', {
  parse: { input: z.object({ at: z.coerce.date(), limit: z.int().default(10) }).optional(), output: z.string() },
  follow: { input: z.string(), output: stream(z.object({ id: z.int(), note: z.string().default('') })) },
  upload: { input: stream(z.string().transform(Number)) },
  ping: {},
});
type Client = ReturnType<(typeof service)['client']>;
type Handler = Parameters<(typeof service)['implement']>[0];
/** Whether two types are the same, and not only assignable. */
type Same<A, B> = (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false;
`;

function errorsOf(code: string) {
  const cwd = compiledProject({ 'main.ts': SERVICE + code }, { noUnusedLocals: false });
  symlinkSync(join(REPOSITORY, 'node_modules'), join(cwd, 'node_modules'), 'junction');
  return compile(cwd);
}

describe('the type of a user', () => {
  it('is what the program declares, in handlers, call options and logins', () => {
    const code = `
      import type { Authenticate, HttpCall } from 'rpcnet/http';
      declare module 'rpcnet' { interface User { id: string } }
      true satisfies Same<NonNullable<CallContext['user']>['id'], string>;
      true satisfies Same<NonNullable<HttpCall<unknown>['user']>['id'], string>;
      (() => ({ tenant: 7, user: { id: 'ada' } })) satisfies Authenticate;
      // @ts-expect-error
      ({ user: { id: 7 } }) satisfies CallOptions;
    `;
    assert.ok(!errorsOf(code)?.length, errorsOf(code));
  });
});

describe('the types of a defined service', () => {
  it('are those of the schemas: what a sender gives, and what a receiver gets', () => {
    const code = `
      type Item = { id: number; note: string };
      true satisfies Same<Client['follow'], (input: string, options?: AllowUndefined<StreamOptions<string, Item>>) => AsyncIterableIterator<Item>>;
      true satisfies Same<Client['parse'], (input?: { at: unknown; limit?: number | undefined }, options?: AllowUndefined<CallOptions>) => Promise<string>>;
      true satisfies Same<Client['upload'], (items: StreamSource<string>, options?: AllowUndefined<CallOptions>) => Promise<void>>;
      true satisfies Same<Client['ping'], (options?: AllowUndefined<CallOptions>) => Promise<void>>;
      true satisfies Same<Handler['parse'], (input: { at: Date; limit: number } | undefined, context: CallContext) => string | Promise<string>>;
      true satisfies Same<Handler['follow'], (input: string, context: CallContext) => AsyncIterable<{ id: number; note?: string | undefined }>>;
      true satisfies Same<Handler['upload'], (items: AsyncIterableIterator<number>, context: CallContext) => void | Promise<void>>;
      true satisfies Same<Handler['ping'], (context: CallContext) => void | Promise<void>>;`;
    assert.deepEqual(errorsOf(code), []);
  });

  it('take the schemas of zod, valibot and arktype', () => {
    const code = `
      import { type } from 'arktype';
      import * as v from 'valibot';
      [z.object({ born: z.date() }), v.object({ born: v.date() }), type({ born: 'Date' })] satisfies StandardSchema<{ born: Date }>[];`;
    assert.deepEqual(errorsOf(code), []);
  });

  it('refuse what cannot work', () => {
    const code = `
      // @ts-expect-error: the client would check a number with a schema for text
      defineService('S', { a: { output: z.string().transform(Number) } });
      // @ts-expect-error: the client would check a number with a schema for text
      defineService('S', { a: { output: stream(z.string().transform(Number)) } });
      // @ts-expect-error: a misspelled name
      defineService('S', { a: { imput: z.string(), output: z.string() } });
      // @ts-expect-error: no errors were defined
      service.error('x');`;
    assert.deepEqual(errorsOf(code), []);
  });

  it('are really compared', () => {
    assert.match(errorsOf(`true satisfies Same<Client['ping'], () => Promise<void>>;`).join(), /does not satisfy/);
  });
});

describe('optional options', () => {
  it('accept undefined at every entry, and in generated code', () => {
    const entries = 'index cluster http models testing admin opentelemetry codegen'
      .split(' ')
      .map((name) => `dist/${name}.d.ts`);
    const strict = strictOptions(REPOSITORY, [...entries, 'examples/shop/generated/orders/index.ts']);
    // A program that implements one of these must not get a wider type.
    const isImplemented =
      /^(Channel|(Fake)?Clock\.|Transport|Listener|ConnectionHandler|NodeSource|Strategy|Next|ChooseOptions|WatchOptions)/;
    const isNoOption = /\.(interceptors\.\w+|isAlwaysTaken|prefixOf|method)$|^formatDiagnostic/;
    assert.ok(strict.includes('Channel.unary: options.timeoutMs'));
    assert.deepEqual(
      strict.filter((line) => !isImplemented.test(line) && !isNoOption.test(line)),
      [],
    );
  });

  it('leave the interfaces, required options and misspelled names as strict as they are', () => {
    const code = `
      import { createPool, joinCluster, type JoinOptions } from 'rpcnet/cluster';
      const exact: { readonly listen?: string } = {} as JoinOptions;
      const mock: Client['ping'] = async (_options?: CallOptions) => {};
      const pool = createPool({ seeds: [], zone: undefined });
      pool.client(service).follow('', { timeoutMs: undefined, resume: (text, { id }) => text + id });
      defineService('S', { a: { timeoutMs: undefined } });
      // @ts-expect-error
      createPool({ seeds: undefined });
      joinCluster({ lisen: '' });`;
    assert.match(
      errorsOf(code).join('\n'),
      /^[^\n]*'lisen' does not exist in type 'AllowUndefined<JoinOptions>'. Did you mean to write 'listen'\?$/,
    );
  });
});
