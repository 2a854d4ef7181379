import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type IncomingMessage, request } from 'node:http';
import { type AddressInfo, connect } from 'node:net';
import { text } from 'node:stream/consumers';
import { after, before, describe, it, type TestContext } from 'node:test';
import fc from 'fast-check';
import { z } from 'zod';
import { Deferred } from '../../../src/base/util/wait.ts';
import { httpClient } from '../../../src/browser.ts';
import { HttpGateway } from '../../../src/http.ts';
import { defineService, RpcError, stream } from '../../../src/index.ts';
import { DEFAULT_SEED } from '../../support/bundled-sources.mjs';

const Bytes = stream(z.instanceof(Uint8Array));
const Settings = z.object({ width: z.number().default(1), loud: z.boolean().optional() });
const Job = z.object({
  title: z.string(),
  to: z.discriminatedUnion('kind', [
    z.object({ kind: z.literal('text') }),
    z.object({ kind: z.literal('film'), hd: z.boolean(), loud: z.boolean(), tags: z.array(z.string()) }),
  ]),
});
const files = defineService('Files', {
  nested: {
    input: [z.object({ audio: z.object({ loud: z.boolean().nullable() }) }), Bytes],
    output: z.boolean().nullable(),
  },
  save: {
    input: [Settings, Bytes],
    output: z.object({ width: z.number(), loud: z.boolean().optional(), content: z.string() }),
  },
  progress: { input: [Settings, Bytes], output: stream(z.string()) },
  job: { input: [Job, Bytes], output: Job },
  echo: { input: Bytes, output: Bytes },
  ignore: { input: Bytes, output: z.string() },
  read: { input: z.object({ name: z.string() }), output: Bytes, safe: true },
  words: { input: stream(z.string()), output: z.string() },
});

let saving = { started: new Deferred<void>(), outcome: new Deferred<string>() };
let broken = new Deferred<void>();
const service = files.implement({
  async save(settings, file) {
    const { started, outcome } = saving;
    const chunks: Uint8Array[] = [];
    started.resolve();
    try {
      for await (const chunk of file) chunks.push(chunk);
      outcome.resolve('complete');
    } finally {
      outcome.resolve('failed');
    }
    return { ...settings, content: Buffer.concat(chunks).toString('latin1') };
  },
  async *progress(_settings, file) {
    for await (const _ of file) yield 'x'.repeat(10_000);
  },
  async *echo(file) {
    yield* file;
  },
  job: (job) => job,
  ignore: () => 'ignored',
  nested: ({ audio }) => audio.loud,
  async *read({ name }) {
    if (name === 'missing') throw new RpcError('NOT_FOUND', 'No such file');
    yield Buffer.from('first');
    if (name !== 'broken') return;
    await broken.promise;
    throw new RpcError('DATA_LOSS', 'The disk failed');
  },
  words: () => '',
});

const gateway = new HttpGateway(service, {
  logger: { debug() {}, info() {}, warn() {}, error() {} },
  maxBodyBytes: 100_000,
})
  .route('/save', files.methods.save, { maxFileBytes: 1_000 })
  .route('/progress', files.methods.progress)
  .route('/nested', files.methods.nested)
  .route('/job', files.methods.job)
  .route('/ignore', files.methods.ignore)
  .route('/echo', files.methods.echo, { download: ({ file }) => ({ fileName: file?.name }) })
  .route('/read', files.methods.read, {
    download: ({ request }) => ({ contentType: 'text/plain', fileName: request.name }),
  });
let origin = '';
before(async () => {
  origin = `http://${await gateway.listen('127.0.0.1:0')}`;
});
after(() => gateway.close({ graceMs: 0 }));

for (const way of ['listener', 'fetch'] as const) {
  const ask = (path: string, init: RequestInit = {}): Promise<Response> => {
    saving = { started: new Deferred(), outcome: new Deferred() };
    const sent = new Request(origin + path, { method: 'POST', duplex: 'half', ...init });
    return way === 'fetch' ? gateway.fetch(sent) : fetch(sent);
  };
  const refusal = async (path: string, init: RequestInit): Promise<string> => {
    const response = await ask(path, init);
    return `${response.status} ${((await response.json()) as Error).message}`;
  };

  describe(`an upload through ${way}`, () => {
    it('has the file as its body and the parameters in the query', async () => {
      assert.deepEqual(await (await ask('/save?width=3', { body: 'abc' })).json(), { width: 3, content: 'abc' });
      assert.deepEqual(await (await ask('/save', { method: 'PUT' })).json(), { width: 1, content: '' });
    });

    it('can be a form, with an empty input and a checkbox', async () => {
      const body = formOf({ width: '', loud: 'on', file: new File(['abc'], 'a.txt') });
      assert.deepEqual(await (await ask('/save', { body })).json(), { width: 1, loud: true, content: 'abc' });
      assert.equal(
        await (await ask('/nested', { body: formOf({ 'audio.loud': 'on', file: new File([], 'a') }) })).json(),
        true,
      );
    });

    it('can be a form with an unticked checkbox and an empty list', async () => {
      const body = formOf({ title: 'a', 'to.kind': 'film', 'to.hd': 'on', file: new File([], 'a') });
      assert.deepEqual(await (await ask('/job', { body })).json(), {
        title: 'a',
        to: { kind: 'film', hd: true, loud: false, tags: [] },
      });
    });

    it('says that fields go before the file when one is missing', async () => {
      const body = formOf({ 'to.kind': 'text', file: new File([Buffer.alloc(300_000)], 'a'), title: 'a' });
      assert.match(await refusal('/job', { body }), /^400 .*title.*fields go before the file$/);
    });

    it('is refused if it is only a part of its file', async () => {
      const part = (range: string): RequestInit => ({
        method: 'PUT',
        headers: { 'content-range': `bytes ${range}` },
        body: 'abc',
      });
      for (const range of ['3-5/6', '0-2/6', '0-2/*'])
        assert.match(await refusal('/save', part(range)), /^400 Expected a whole file/);
      assert.equal((await ask('/save', part('0-2/3'))).status, 200);
    });

    it('names a wrong parameter', async () => {
      assert.match(await refusal('/save?width=wide', { body: 'abc' }), /^400 .*request\.width/);
    });

    it('may be as large as the limit, and no larger', async () => {
      for (const toBody of [
        (content: string) => content,
        (content: string) => formOf({ file: new File([content], 'a') }),
      ]) {
        assert.equal((await ask('/save', { body: toBody('x'.repeat(1_000)) })).status, 200);
        assert.equal(
          await refusal('/save', { body: toBody('x'.repeat(1_001)) }),
          '413 The file has more than 1000 bytes',
        );
      }
    });

    const endings = [
      ['grows above the limit', 'x'.repeat(2_000), /^413/],
      ['is cut off in the file', 'more', /^400 The form is incomplete/],
      ['is cut off after the file', '\r\n--b\r\n', /^400 The form is incomplete/],
      [
        'has a field after the file',
        `\r\n${partOf('name="width"')}2\r\n--b--\r\n`,
        /^400 The field "width" comes after the file/,
      ],
      ['has a second file', `\r\n${filePart()}2\r\n--b--\r\n`, /^400 The form has more than one file/],
    ] as const;
    for (const [name, rest, expected] of endings)
      it(`fails in the handler when the form ${name}`, async () => {
        const body = bodyOf([`${filePart()}abc`, () => saving.started.promise, rest]);
        assert.match(await refusal('/save', { headers: formType(), body }), expected);
        assert.equal(await saving.outcome.promise, 'failed');
      });

    it('fails in the handler when the client leaves', async () => {
      const client = new AbortController();
      const response = ask('/save', {
        body: bodyOf(['abc', () => new Promise(() => undefined)]),
        signal: client.signal,
      });
      await saving.started.promise;
      client.abort();
      await response.catch(() => undefined);
      assert.equal(await saving.outcome.promise, 'failed');
    });

    it('is refused for a form without a file, or with too much besides it', async () => {
      assert.match(await refusal('/save', { body: formOf({ width: '1' }) }), /^400 The form has no file/);
      assert.match(await refusal('/echo', { body: formOf({ note: 'x'.repeat(200_000) }) }), /^413 .* besides its file/);
      assert.match(
        await refusal('/save', { headers: { 'content-type': 'multipart/form-data' }, body: 'a' }),
        /^400 .*boundary/,
      );
    });

    it('from another origin needs a method or a type for which browsers send a preflight', async () => {
      const statusOf = async (headers: Record<string, string>, method = 'POST'): Promise<number> =>
        (await ask('/save', { method, headers, body: 'a' })).status;
      assert.equal(await statusOf({ origin }), 200);
      assert.equal(await statusOf({ origin: 'https://proxy.test', 'sec-fetch-site': 'same-origin' }), 200);
      assert.equal(await statusOf({ origin: 'https://other.test' }), 403);
      assert.equal(await statusOf({ origin: 'null' }), 403);
      assert.equal(await statusOf({ 'sec-fetch-site': 'same-site' }), 403);
      assert.equal(await statusOf({ origin: 'https://other.test' }, 'PUT'), 200);
      const typed = (type: string) => statusOf({ origin: 'https://other.test', 'content-type': type });
      assert.equal(await typed('application/octet-stream'), 200);
      for (const type of ['multipart/form-data; charset=utf-8; boundary=a', 'text/plain; application/octet-stream'])
        assert.equal(await typed(type), 403, type);
    });

    it('of httpClient is accepted from another origin', async () => {
      const fetch = (url: string, init: RequestInit) => ask(url, init);
      const api = httpClient('/', { fetch, headers: { origin: 'https://other.test' } });
      assert.deepEqual(await api.call('save', { width: 2 }, { file: new Blob(['a']) }), { width: 2, content: 'a' });
    });

    it("keeps the quotes in a file's name", async () => {
      const nameOf = (response: Response) =>
        decodeURIComponent(response.headers.get('content-disposition').split("''")[1]);
      const body = formOf({ file: new File(['a'], '12" ü%20.jpg') });
      assert.equal(nameOf(await ask('/echo', { body })), '12" ü%20.jpg');
    });

    it('from its own origin passes proxies that name the host, and says what other proxies need', async () => {
      const through = (host: string): RequestInit => ({
        headers: { origin: 'http://media.test', 'x-forwarded-host': host },
        body: 'a',
      });
      for (const host of ['media.test', 'media.test:80', 'Media.test', 'media.test, inner.test:8080'])
        assert.equal((await ask('/save', through(host))).status, 200, host);
      for (const host of ['media.test:81', 'inner.test', ''])
        assert.match(await refusal('/save', through(host)), /^403 .*X-Forwarded-Host/, host);
    });
  });

  describe(`a download through ${way}`, () => {
    it('has its type, and its name as text', async () => {
      const response = await ask(`/read?name=${encodeURIComponent('../ü"\r\n.txt')}`, { method: 'GET' });
      assert.equal(response.headers.get('content-type'), 'text/plain');
      assert.equal(
        response.headers.get('content-disposition'),
        `attachment; filename=".._____.txt"; filename*=UTF-8''.._%C3%BC%22__.txt`,
      );
      assert.equal(await response.text(), 'first');
    });

    it('can answer an upload', async () => {
      const content = Buffer.alloc(300_000, 'abcdefg');
      const response = await ask('/echo', { body: formOf({ file: new File([content], 'a.bin') }) });
      assert.equal(response.headers.get('content-disposition'), 'attachment; filename="a.bin"');
      assert.ok(content.equals(Buffer.from(await response.arrayBuffer())));
    });

    it('has the status of an error before its first byte', async () => {
      assert.equal(await refusal('/read?name=missing', { method: 'GET' }), '404 No such file');
    });

    it('has the same status for HEAD', async () => {
      assert.equal((await ask('/read?name=missing', { method: 'HEAD' })).status, 404);
      assert.equal((await ask('/read?name=a', { method: 'HEAD' })).status, 200);
    });

    it('does not look complete after a later error', async () => {
      broken = new Deferred();
      const response = await ask('/read?name=broken', { method: 'GET' });
      broken.resolve();
      await assert.rejects(response.text());
    });
  });
}

describe('the file of a form', () => {
  it('arrives unchanged, however it is split and however much it resembles the boundary', async () => {
    const piece = fc.constantFrom('\r', '\n', '\r\n', '\r\n-', '\r\n--', '-', 'x', '\r\n--x');
    await fc.assert(
      fc.asyncProperty(
        fc.array(piece, { maxLength: 30 }),
        fc.infiniteStream(fc.integer({ min: 1, max: 9 })),
        async (pieces, sizes) => {
          const content = pieces.join('');
          const form = `${partOf('name="width"')}7\r\n${filePart()}${content}\r\n--b--\r\n`;
          const chunks: string[] = [];
          for (let start = 0; start < form.length; start += chunks.at(-1)?.length ?? 0)
            chunks.push(form.slice(start, start + sizes.next().value));
          const init = { method: 'POST', duplex: 'half', headers: formType(), body: bodyOf(chunks) } as const;
          assert.deepEqual(await (await gateway.fetch(new Request(`${origin}/save`, init))).json(), {
            width: 7,
            content,
          });
        },
      ),
      { seed: Number(process.env.SEED ?? DEFAULT_SEED) },
    );
  });
});

describe('a client that reads nothing before it has sent the file, as a browser', () => {
  for (const [path, expected] of [
    ['/save', /^HTTP\/1.1 413/],
    ['/ignore', /"ignored"/],
    ['/save?width=wide', /^HTTP\/1.1 4/],
  ] as const)
    it(`gets the early response of ${path}`, async (t) => {
      const socket = connect(Number(new URL(origin).port), '127.0.0.1').pause();
      t.after(() => socket.destroy());
      socket.write(`POST ${path} HTTP/1.1\r\nhost: a\r\ncontent-length: 20000000\r\n\r\n`);
      await new Promise((resolve) => socket.write(Buffer.alloc(20_000_000), resolve));
      assert.match(String(await once(socket.resume(), 'data')), expected);
    });

  it('gets all events that were sent meanwhile', async () => {
    const sent = new Deferred<void>();
    const body = bodyOf([...Array.from({ length: 200 }, () => 'x'.repeat(60_000)), async () => sent.resolve()]);
    const response = await gateway.fetch(new Request(`${origin}/progress`, { method: 'POST', duplex: 'half', body }));
    await sent.promise;
    assert.deepEqual((await response.text()).match(/^data: "x|^event: .*/gmu), [
      ...Array(200).fill('data: "x'),
      'event: end',
    ]);
  });
});

describe('a middleware before the gateway', () => {
  async function statusAfter(
    t: TestContext,
    path: string,
    middleware: (incoming: IncomingMessage) => unknown,
  ): Promise<string> {
    const http = createServer(async (incoming, response) => {
      const work = middleware(incoming);
      if (work instanceof Promise) await work;
      gateway.listener(incoming, response);
    });
    t.after(() => http.close());
    await once(http.listen(0, '127.0.0.1'), 'listening');
    const { port } = http.address() as AddressInfo;
    const sent = request({
      host: '127.0.0.1',
      port,
      path,
      method: 'POST',
      agent: false,
      headers: { 'content-type': 'application/json' },
    });
    const [response] = (await once(sent.end('{"name":"a"}'), 'response')) as [IncomingMessage];
    await text(response);
    return String(response.statusCode);
  }

  it('may listen to the body as it passes', async (t) => {
    assert.equal(await statusAfter(t, '/read', (incoming) => incoming.on('data', () => undefined)), '200');
  });

  it('causes 500 when it has set an encoding, or has taken bytes of a file', async (t) => {
    assert.equal(await statusAfter(t, '/read', (incoming) => incoming.setEncoding('utf8')), '500');
    assert.equal(await statusAfter(t, '/save', (incoming) => incoming.setEncoding('utf8')), '500');
    assert.equal(
      await statusAfter(t, '/save', (incoming) => once(incoming, 'readable').then(() => incoming.read(1))),
      '500',
    );
  });
});

describe('a route for files', () => {
  it('refuses a method or a setting that does not fit', () => {
    const { words, read, save } = files.methods;
    assert.throws(() => gateway.route('/a', words), /make it a stream of Uint8Array/);
    assert.throws(() => gateway.route('/a', save, { download: {} }), /cannot be a download/);
    assert.throws(() => gateway.route('/a', save, { maxFileBytes: 0 }), /maxFileBytes/);
    assert.throws(() => gateway.route('/a', read, { maxFileBytes: 1 }), /takes no stream/);
    assert.throws(() => gateway.route('/a', read, { download: { contentType: 'a/b\r\nc: d' } }), /a media type/);
  });
});

function formOf(fields: Readonly<Record<string, string | File>>): FormData {
  const form = new FormData();
  for (const [name, value] of Object.entries(fields)) form.append(name, value);
  return form;
}

/** Sends the texts, and awaits the functions between them. */
async function* bodyOf(steps: readonly (string | (() => Promise<unknown>))[]): AsyncGenerator<Uint8Array> {
  for (const step of steps) {
    if (typeof step === 'string') yield Buffer.from(step);
    else await step();
  }
}

function formType(): Record<string, string> {
  return { 'content-type': 'multipart/form-data; boundary=b' };
}

function partOf(disposition: string): string {
  return `--b\r\ncontent-disposition: form-data; ${disposition}\r\n\r\n`;
}

function filePart(): string {
  return partOf('name="file"; filename="a"');
}
