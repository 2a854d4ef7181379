import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type IncomingMessage, request, type Server, type ServerResponse } from 'node:http';
import * as http2 from 'node:http2';
import type { AddressInfo } from 'node:net';
import { type Readable, Writable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { describe, it, type TestContext } from 'node:test';
import { z } from 'zod';
import { HttpGateway } from '../../../src/http.ts';
import { defineService } from '../../../src/index.ts';

const notes = defineService('Notes', {
  // Every field is optional, so the handler would also accept `{}` in place of a lost body.
  save: { input: z.object({ note: z.string().optional() }), output: z.string() },
});

/** Starts to read a request beside the gateway, and passes each chunk that it gets to `onChunk`. */
type Reader = (incoming: Readable, onChunk: (chunk: Buffer) => void) => unknown;

/** These see the chunks that the gateway reads, and take none away. */
const OBSERVERS: Record<string, Reader> = {
  "listens for 'data'": (incoming, onChunk) => incoming.on('data', onChunk),
  'calls pipe()': (incoming, onChunk) => incoming.pipe(new Writable({ write: (chunk, _, done) => done(void onChunk(chunk)) })),
  'calls resume()': (incoming, onChunk) => incoming.resume().on('data', onChunk),
  "listens for 'readable' without reading": (incoming, onChunk) => incoming.on('readable', () => undefined).on('data', onChunk),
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
            assert.deepEqual([name, await post('/save', body, isChunked), seenBytes], [name, `200 "${characters}"`, body.length]);
          }
        });

      it('leaves the body to the handler if it only calls resume()', async (t) => {
        const { server, post } = await start(t, protocol);
        server[add]('request', (incoming) => incoming.resume());
        for (const { name, characters, isChunked } of BODIES)
          assert.deepEqual([name, await post('/save', bodyWith(characters), isChunked)], [name, `200 "${characters}"`]);
      });
    });

function bodyWith(characters: number): string {
  return JSON.stringify({ note: 'x'.repeat(characters) });
}

/** Starts a server with a gateway. `post` returns the status and the body of a response. */
async function start(t: TestContext, protocol: 'HTTP/1.1' | 'HTTP/2') {
  const gateway = new HttpGateway(notes.implement({ save: ({ note }) => String(note?.length) }), { logger: SILENT });
  gateway.route('/save', notes.methods.save);
  const listener = (incoming: IncomingMessage, response: ServerResponse): void => gateway.listener(incoming, response);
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
    return session ? `${response[':status']} ${await text(sent as Readable)}` : `${response.statusCode} ${await text(response)}`;
  };
  return { server, post };
}

const SILENT = { debug() {}, info() {}, warn() {}, error() {} };
