import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { generateFromText } from '../../../support/generate-from-text.ts';
import { lowered } from '../../../support/lower-text.ts';
import { HEAD, taking } from '../../../support/refused.ts';

const problemsOf = (files: Readonly<Record<string, string>>): string[] => {
  const { diagnostics, warnings } = generateFromText(files);
  return [...diagnostics, ...warnings].map(({ severity = 'error', message }) => `${severity}: ${message}`);
};

describe('a tag as people write it', () => {
  for (const [tag, type, limits] of [
    ['@maxLength 10 MB', 'Uint8Array', { maxLength: 10_000_000 }],
    ['@maxLength 1.5KiB at most', 'Uint8Array', { maxLength: 1_536 }],
    ['@maxLength 1 MiB', 'Float32Array', { maxLength: 262_144 }],
    ['@maxLength 20 characters', 'string', { maxLength: 20 }],
    ['@pattern "^[a-z]+$"', 'string', { pattern: '^[a-z]+$' }],
    ["@pattern '^\\d'", 'string', { pattern: '^\\d' }],
    ['@pattern ^[$ ]\\$ a$', 'string', { pattern: '^[$ ]\\$ a$' }],
  ] as const)
    it(`${tag} is understood`, () =>
      assert.ok(lowered(`{ /** ${tag} */ a: ${type} }`).includes(JSON.stringify(limits))));

  for (const [tag, type, problem] of [
    ['@maxLength 10 MB', 'string', "error: '@maxLength' counts the characters or items of this type, not bytes"],
    ['@maxLength 10 k', 'string', "error: '@maxLength' does not read 'k' after 10"],
    ['@maxLength 10 * 1024', 'Uint8Array', "error: '@maxLength' does not read '*' after 10"],
    ['@max 5 million', 'number', "warning: '@max' does not read 'million' after 5"],
    ['@pattern "[a-z]+"', 'string', "warning: the quotes are part of this '@pattern'"],
    ['@pattern "^\\\\d$"', 'string', "error: '@pattern' in quotes has a double backslash, which can mean two things"],
    ['@pattern ^[a-z]$ one letter', 'string', "error: '@pattern' goes on after its '$', so no text matches"],
    ['@pattern ^caf\ufffd$', 'string', 'error: this text has bytes that are not UTF-8, perhaps Windows-1252'],
    ['@default 1', 'number', "warning: '@default' has no effect"],
    ['@format email', 'string', "warning: '@format' has no effect"],
  ] as const)
    it(`${tag} on a ${type} is reported`, () =>
      assert.deepEqual(problemsOf({ 'a.rpc.ts': taking(`{ /** ${tag} */ a: ${type} }`) }), [problem]));

  it('is reported in a line comment that begins with it', () => {
    const service =
      'export interface AService extends Service {\n// @idempotent @timeout 2m\n// Not @safe.\nm(): Promise<void> }';
    assert.deepEqual(problemsOf({ 'a.rpc.ts': `${HEAD}${service}` }), [
      "warning: '@idempotent' has no effect in a // comment",
      "warning: '@timeout' has no effect in a // comment",
    ]);
  });
});

describe('a tag in an imported file', () => {
  const importing = (path: string, tags: string): Record<string, string> => ({
    'a.rpc.ts': `import type { A } from './${path}';\n${taking('A')}`,
    [path]: `export interface A { /** ${tags} */ a: number }`,
  });

  it('is ignored if it belongs to another tool', () =>
    assert.deepEqual(problemsOf(importing('b.ts', '@minimum 0 @default 1')), []));

  it('is a warning if it is wrong', () => {
    assert.deepEqual(problemsOf(importing('b.ts', '@maxLength 3')), [
      "warning: '@maxLength' cannot be used with this type",
    ]);
  });

  it('is not reported in an installed package', () =>
    assert.deepEqual(problemsOf(importing('node_modules/b.ts', '@maxLength 3')), []));
});

describe('a type that only a type checker can evaluate', () => {
  const library = `export declare function object(): unknown;
    export interface Schema<T> { out: T; parse(): T }
    export type Output<T extends Schema<unknown>> = T['out'];
    type output<T> = T extends Schema<infer U> ? U : never;
    export { output as infer };`;
  for (const [declared, type] of [
    ['export const User = z.object();', 'z.infer<typeof User>'],
    ['export const User = z.object();', 'z.Output<typeof User>'],
    ['export declare const User: z.Schema<string>;', 'z.Output<typeof User>'],
    ['export function user() {}', 'ReturnType<typeof user>'],
  ])
    it(`${type} of ${declared} is refused without a compiler where it is used`, () => {
      const { diagnostics } = generateFromText({
        'a.rpc.ts': `import type { T } from './user.js';\n${taking('T')}`,
        'user.ts': `import * as z from './z.js';\n${declared}\nexport type T = ${type};`,
        'z.d.ts': library,
      });
      assert.deepEqual(
        diagnostics.map(({ file, line, hint }) => [file, line, hint?.includes('write the resulting type')]),
        [['/definitions/user.ts', 3, true]],
      );
    });
});
