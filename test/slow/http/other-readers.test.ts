import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type IncomingMessage, request, type Server, type ServerResponse } from 'node:http';
import * as http2 from 'node:http2';
import type { AddressInfo } from 'node:net';
import { type Readable, Writable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { describe, it, type TestContext } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { gzipSync } from 'node:zlib';
import { z } from 'zod';
import { HttpGateway } from '../../../src/http.ts';
import { defineService, stream } from '../../../src/index.ts';

const notes = defineService('Notes', {
  // Every field is optional, so the handler would also accept `{}` in place of a lost body.
  save: { input: z.object({ note: z.string().optional() }), output: z.string() },
  upload: { input: stream(z.instanceof(Uint8Array)), output: z.string() },
});

/** Starts to read a request beside the gateway, and passes each chunk that it gets to `onChunk`. */
type Reader = (incoming: Readable, onChunk: (chunk: Buffer) => void) => unknown;

/** These see the chunks that the gateway reads, and take none away. */
const OBSERVERS: Record<string, Reader> = {
  "listens for 'data'": (incoming, onChunk) => incoming.on('data', onChunk),
  'calls pipe()': (incoming, onChunk) =>
    incoming.pipe(new Writable({ write: (chunk, _, done) => done(void onChunk(chunk)) })),
  'calls resume()': (incoming, onChunk) => incoming.resume().on('data', onChunk),
  "listens for 'readable' without reading": (incoming, onChunk) =>
    incoming.on('readable', () => undefined).on('data', onChunk),
};

/** These compete with the gateway: each chunk goes to the reader that asks first. */
const CONSUMERS: Record<string, (incoming: Readable) => unknown> = {
  "reads at each 'readable' event": (incoming) =>
    incoming.on('readable', () => {
      while (incoming.read() !== null);
    }),
  'reads one byte': (incoming) => incoming.once('readable', () => incoming.read(1)),
  'puts back only one of two bytes': (incoming) =>
    incoming.once('readable', () => {
      const start = incoming.read(2);
      if (start !== null) incoming.unshift(start.subarray(1));
    }),
  'iterates over the request': (incoming) => text(incoming).catch(() => undefined),
};

const BODIES = [
  { name: 'a small body', characters: 3, isChunked: false },
  { name: 'a large body', characters: 300_000, isChunked: false },
  { name: 'a small chunked body', characters: 3, isChunked: true },
  { name: 'a large chunked body', characters: 300_000, isChunked: true },
];

for (const protocol of ['HTTP/1.1', 'HTTP/2'] as const)
  for (const position of ['before', 'after'] as const)
    describe(`a request listener ${position} that of the gateway, over ${protocol}`, () => {
      const add = position === 'before' ? 'prependListener' : 'on';

      for (const [what, read] of Object.entries(OBSERVERS))
        it(`shares the whole body with the handler if it ${what}`, async (t) => {
          const { server, post } = await start(t, protocol);
          let seenBytes = 0;
          server[add]('request', (incoming) => read(incoming, (chunk) => (seenBytes += chunk.length)));
          for (const { name, characters, isChunked } of BODIES) {
            seenBytes = 0;
            const body = bodyWith(characters);
            assert.deepEqual(
              [name, await post('/save', body, isChunked), seenBytes],
              [name, `200 "${characters}"`, body.length],
            );
          }
        });

      it('leaves the body to the handler if it only calls resume()', async (t) => {
        const { server, post } = await start(t, protocol);
        server[add]('request', (incoming) => incoming.resume());
        for (const { name, characters, isChunked } of BODIES)
          assert.deepEqual([name, await post('/save', bodyWith(characters), isChunked)], [name, `200 "${characters}"`]);
      });

      it('leaves the body to the handler if it puts back what it has read', async (t) => {
        const { server, post } = await start(t, protocol);
        server[add]('request', (incoming) =>
          incoming.once('readable', () => {
            const first = incoming.read(1);
            if (first !== null) incoming.unshift(first);
          }),
        );
        for (const path of ['/save', '/upload'])
          for (const { name, characters, isChunked } of BODIES)
            assert.equal(
              await post(path, bodyWith(characters), isChunked),
              `200 "${characters}"`,
              `${name} at ${path}`,
            );
      });

      for (const [what, read] of Object.entries(CONSUMERS))
        it(`causes 500 unless the handler gets the whole body, if it ${what}`, async (t) => {
          const { server, post, handled } = await start(t, protocol);
          server[add]('request', read);
          for (const path of ['/save', '/upload'])
            for (const { name, characters, isChunked } of BODIES) {
              const response = await post(path, bodyWith(characters), isChunked);
              const received = handled.splice(0);
              if (response.startsWith('500 ')) assert.deepEqual(received, [], `${name} at ${path}`);
              else assert.equal(response, `200 "${characters}"`, `${name} at ${path}: ${response}`);
            }
        });
    });

for (const protocol of ['HTTP/1.1', 'HTTP/2'] as const)
  describe(`a middleware that the gateway has to wait for, over ${protocol}`, () => {
    const readSome = async (incoming: Readable, bytes: number): Promise<Buffer> => {
      // The listener makes the stream fill its buffer.
      const listener = (): void => undefined;
      incoming.on('readable', listener);
      while (incoming.readableLength < bytes) await setImmediate();
      incoming.off('readable', listener);
      return incoming.read(bytes);
    };

    it('causes 500 and a log line if it has read the body, although the request has not ended yet', async (t) => {
      const { post, handled, logs } = await start(t, protocol, (incoming) => readSome(incoming, bodyWith(3).length));
      for (const isChunked of [false, true]) assert.match(await post('/save', bodyWith(3), isChunked), /^500 /);
      assert.deepEqual(handled, []);
      assert.match(logs.join(), /has read the body/);
    });

    it('causes 500 if it has read the beginning of a body with a Content-Length', async (t) => {
      const { post } = await start(t, protocol, (incoming) => readSome(incoming, 1));
      for (const characters of [3, 300_000]) assert.match(await post('/save', bodyWith(characters), false), /^500 /);
    });

    it('may put back what it has read', async (t) => {
      const { post } = await start(t, protocol, async (incoming) => incoming.unshift(await readSome(incoming, 1)));
      for (const { characters, isChunked } of BODIES)
        assert.equal(await post('/save', bodyWith(characters), isChunked), `200 "${characters}"`);
    });

    it('may listen to an empty body, which counts as {}', async (t) => {
      const { post } = await start(t, protocol, async (incoming) => incoming.on('data', () => undefined));
      assert.equal(await post('/save', '', false), '200 "undefined"');
    });
  });

describe('a middleware that leaves {} in request.body, as the parsers of Express 4 do', () => {
  const consume = async (incoming: Readable): Promise<void> => {
    await text(incoming);
    Object.assign(incoming, { body: {} });
  };

  it('causes 500 and a log line if the body had a field', async (t) => {
    const { post, handled, logs } = await start(t, 'HTTP/1.1', consume);
    for (const body of [bodyWith(3), '{"a":0}']) assert.match(await post('/save', body, false), /^500 /);
    assert.deepEqual(handled, []);
    assert.match(logs.join(), /sent 14 bytes, but request\.body is \{\}.*mount express\.json\(\)/);
  });

  it('passes an empty request on', async (t) => {
    const { post } = await start(t, 'HTTP/1.1', consume);
    for (const body of ['', '{}', '{\n}\n']) assert.equal(await post('/save', body, false), '200 "undefined"');
    assert.equal(await post('/save', '{}', true), '200 "undefined"');
  });

  it('passes a compressed empty request on, although that is long enough for a field', async (t) => {
    const { server } = await start(t, 'HTTP/1.1', consume);
    const headers = { 'content-type': 'application/json', 'content-encoding': 'gzip' };
    const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/save`;
    const sent = request(url, { method: 'POST', headers, agent: false }).end(gzipSync('{}'));
    assert.equal(await text((await once(sent, 'response'))[0]), '"undefined"');
  });

  it('does no harm if the body is still unread', async (t) => {
    const { post } = await start(t, 'HTTP/1.1', async (incoming) => Object.assign(incoming, { body: {} }));
    assert.equal(await post('/save', bodyWith(3), false), '200 "3"');
  });
});

describe('a Request whose body was consumed before a framework wrapped it', () => {
  it('gets 500 from gateway.fetch, because its Content-Length announces a body', async (t) => {
    const { gateway, handled } = await start(t, 'HTTP/1.1');
    const headers = { 'content-type': 'application/json', 'content-length': '14' };
    const response = await gateway.fetch(new Request('http://127.0.0.1/save', { method: 'POST', headers, body: '' }));
    assert.deepEqual([response.status, handled], [500, []]);
  });

  it('gets 500 as an upload too, and the handler does not get an empty file', async (t) => {
    const { gateway, handled } = await start(t, 'HTTP/1.1');
    const response = await gateway.fetch(upload('', 14));
    assert.deepEqual([response.status, handled], [500, []]);
  });
});

describe('an upload through gateway.fetch', () => {
  it('may be empty', async (t) => {
    const { gateway, handled } = await start(t, 'HTTP/1.1');
    assert.deepEqual([(await gateway.fetch(upload('', 0))).status, handled], [200, ['']]);
  });

  it('fails if it is shorter than its Content-Length, unless a middleware has removed that header', async (t) => {
    const { gateway, handled } = await start(t, 'HTTP/1.1');
    const encoded = upload('YWJj', 4);
    const decoded = new Request(encoded, { body: atob(await encoded.clone().text()) });
    const withoutLength = new Request(decoded.clone(), { headers: {} });
    const response = await gateway.fetch(decoded);
    assert.deepEqual([response.status, handled], [500, []]);
    assert.deepEqual([(await gateway.fetch(withoutLength)).status, handled], [200, ['abc']]);
  });
});

function upload(body: string, announcedBytes: number): Request {
  return new Request('http://127.0.0.1/upload', {
    method: 'POST',
    headers: { 'content-length': `${announcedBytes}` },
    body,
  });
}

function bodyWith(characters: number): string {
  return JSON.stringify({ note: 'x'.repeat(characters) });
}

/** Starts a server with a gateway. `post` returns the status and the body of a response. */
async function start(
  t: TestContext,
  protocol: 'HTTP/1.1' | 'HTTP/2',
  middleware?: (incoming: Readable) => Promise<unknown>,
) {
  /** The requests that handlers have received to their end. */
  const handled: string[] = [];
  const logs: string[] = [];
  const service = notes.implement({
    save(body) {
      handled.push(JSON.stringify(body).slice(0, 20));
      return String(body.note?.length);
    },
    async upload(file) {
      const body = await text(file);
      handled.push(body.slice(0, 20));
      return String(body.length - bodyWith(0).length);
    },
  });
  const logger = { ...SILENT, warn: (_: string, fields: unknown) => void logs.push(JSON.stringify(fields)) };
  const gateway = new HttpGateway(service, { logger })
    .route('/save', notes.methods.save)
    .route('/upload', notes.methods.upload);
  const listener = async (incoming: IncomingMessage, response: ServerResponse): Promise<void> => {
    if (middleware) await middleware(incoming);
    gateway.listener(incoming, response);
  };
  const server = (protocol === 'HTTP/2' ? http2.createServer(listener as never) : createServer(listener)) as Server;
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const origin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const session = protocol === 'HTTP/2' ? http2.connect(origin) : undefined;
  t.after(() => {
    session?.destroy();
    server.close();
    return gateway.close({ graceMs: 0 });
  });
  const post = async (path: string, body: string, isChunked: boolean): Promise<string> => {
    const headers = { 'content-type': 'application/json', ...(!isChunked && { 'content-length': body.length }) };
    const sent =
      session?.request({ ':path': path, ':method': 'POST', ...headers }) ??
      request(origin + path, { method: 'POST', headers, agent: false });
    if (isChunked) sent.write(body.slice(0, 5));
    sent.end(isChunked ? body.slice(5) : body);
    const [response] = await once(sent, 'response');
    return session
      ? `${response[':status']} ${await text(sent as Readable)}`
      : `${response.statusCode} ${await text(response)}`;
  };
  return { gateway, server, post, handled, logs };
}

const SILENT = { debug() {}, info() {}, warn() {}, error() {} };
