import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { httpClient } from '../../../../src/browser.ts';
import { HttpGateway } from '../../../../src/http.ts';
import { defineService, RpcError, stream } from '../../../../src/index.ts';

const logger = { debug() {}, info() {}, warn() {}, error() {} };

/** Returns the error that a page gets for an invalid request, and a function that posts as curl does. */
async function submit(t, { input, request, options, handler = () => {} }) {
  const service = defineService('Form', { submit: { input } });
  const gateway = new HttpGateway(service.implement({ submit: handler }), { logger });
  t.after(() => gateway.close({ graceMs: 0 }));
  gateway.routes('', service.methods, { submit: true });
  const fetch = (url, init) => gateway.fetch(new Request(url, init));
  const error = await httpClient('http://gateway', { fetch })
    .call('submit', request, options)
    .then(assert.fail, (thrown) => thrown);
  const post = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(request) };
  return { error, postPlainly: async () => (await fetch('http://gateway/submit', post)).json() };
}

const schemaOf = (issues) => ({ '~standard': { version: 1, vendor: 'test', validate: async () => ({ issues }) } });
const pets = z.object({
  age: z.int().min(18, 'Too young'),
  pets: z.array(z.object({ name: z.string().min(1, 'Name it') })),
});
const PETS_ISSUES = [
  { path: ['age'], message: 'Too young' },
  { path: ['pets', 1, 'name'], message: 'Name it' },
];
const WRONG_PETS = { age: 7, pets: [{ name: 'Rex' }, { name: '' }] };

describe("the issues of a page's invalid request", () => {
  it('name each field with the message of its schema, and reach no other client', async (t) => {
    const { error, postPlainly } = await submit(t, { input: pets, request: WRONG_PETS });
    assert.deepEqual([error.code, error.issues], ['INVALID_ARGUMENT', PETS_ISSUES]);
    assert.deepEqual(await postPlainly(), { code: error.code, message: error.message });
  });

  it("name an upload's parameters as the page has passed them", async (t) => {
    const input = [pets, stream(z.instanceof(Uint8Array))];
    const { error } = await submit(t, { input, request: WRONG_PETS, options: { file: new Blob(['a']) } });
    assert.deepEqual(error.issues, PETS_ISSUES);
  });

  it('name a date that cannot be read', async (t) => {
    const { error } = await submit(t, { input: z.object({ born: z.date() }), request: { born: 'soon' } });
    assert.deepEqual(error.issues[0].path, ['born']);
  });

  it('come from an asynchronous schema, whose steps may be objects, and hold nothing else of it', async (t) => {
    const issues = [
      { message: 'a', path: [{ key: 'x', input: 'secret' }, { key: 0 }, Symbol('s')], input: 'secret' },
      { message: 'b' },
    ];
    const { error } = await submit(t, { input: schemaOf(issues), request: 1 });
    assert.deepEqual(error.issues, [
      { path: ['x', 0, 'Symbol(s)'], message: 'a' },
      { path: [], message: 'b' },
    ]);
  });

  it('are at most 50, with 16 steps and 200 characters, and end with a whole character', async (t) => {
    const issue = { message: '😀'.repeat(1_000), path: Array(100).fill('k'.repeat(1_000)) };
    const { error } = await submit(t, { input: schemaOf(Array(1_000).fill(issue)), request: 1 });
    const shortened = { message: `${'😀'.repeat(99)}…`, path: Array(16).fill(`${'k'.repeat(199)}…`) };
    assert.deepEqual(error.issues, Array(50).fill(shortened));
  });

  it("are absent from a handler's own INVALID_ARGUMENT", async (t) => {
    const handler = () => Promise.reject(new RpcError('INVALID_ARGUMENT', 'No'));
    assert.equal('issues' in (await submit(t, { input: z.int(), request: 1, handler })).error, false);
  });
});
