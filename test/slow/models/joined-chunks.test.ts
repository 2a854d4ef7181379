// Needs its own process: it replaces a method of the HTTP agents.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import http from 'node:http';
import https from 'node:https';
import net from 'node:net';
import { describe, it } from 'node:test';
import { setImmediate as nextIteration } from 'node:timers/promises';
import tls from 'node:tls';
import fc from 'fast-check';
import { ChunkJoiner } from '../../../src/gateways/models/upstream/chunk-joiner.ts';
import { Connections } from '../../../src/gateways/models/upstream/connections.ts';
import { UpstreamCall } from '../../../src/gateways/models/upstream/upstream-call.ts';
import { createDevelopmentCertificates } from '../../../src/index.ts';
import { until } from '../../integration/models/pool.ts';
import { DEFAULT_SEED } from '../../support/bundled-sources.mjs';

const headOf = (type = 'text/event-stream', status = 200, framing = 'transfer-encoding: chunked\r\n') =>
  `HTTP/1.1 ${status} X\r\ncontent-type: ${type}\r\n${framing}\r\n`;
const sizeOf = (data) => data.length.toString(16);
const chunkOf = (data) => `${sizeOf(data)}\r\n${data}\r\n`;
const chunksOf = (...pieces) => pieces.map(chunkOf).join('');
const LAST_CHUNK = '0\r\n\r\n';
const EXTENDED_CHUNKS = [
  (data) => `00${sizeOf(data).toUpperCase()}\r\n${data}\r\n`,
  (data) => `${sizeOf(data).padStart(12, '0')}\r\n${data}\r\n`,
  (data) => `${sizeOf(data)};name=value\r\n${data}\r\n`,
];
const BROKEN_CHUNKS = [
  (data) => `${sizeOf(data)}\r\n${data}x\r\n`,
  (data) => `${sizeOf(data)}\r\n${data}\rx`,
  (data) => `${sizeOf(data)}\r\n${data}${LAST_CHUNK}`,
  (data) => `${sizeOf(data)}\n${data}\r\n`,
  (data) => `${sizeOf(data)}\rx${data}\r\n`,
  (data) => `zz\r\n${data}\r\n`,
  () => '\r\n',
];

const mostly = (usual, rare, weight = 4) => fc.oneof({ arbitrary: usual, weight }, rare);
const anyData = fc
  .tuple(
    fc.constantFrom('a', '0', '\r', '\n', 'ä', `\r\n${LAST_CHUNK}`, 'data: 1\n\n'),
    mostly(fc.integer({ min: 1, max: 300 }), fc.constantFrom(5_000, 70_000), 20),
  )
  .map(([text, length]) => ''.padEnd(length, text));
const anyChunk = fc
  .tuple(mostly(fc.constant(chunkOf), fc.constantFrom(...EXTENDED_CHUNKS, ...BROKEN_CHUNKS), 10), anyData)
  .map(([encode, data]) => encode(data));
const anyChunkedResponse = fc
  .tuple(
    mostly(fc.constant(''), fc.constantFrom('HTTP/1.1 100 Continue\r\n\r\n', 'HTTP/1.1 103 X\r\nlink: x\r\n\r\n')),
    mostly(
      fc.constantFrom(headOf(), headOf('application/x-ndjson')),
      fc.constantFrom(headOf('application/json'), headOf(undefined, 500), headOf().replace('chunked', 'Chunked')),
    ),
    fc.array(anyChunk, { maxLength: 12 }),
    fc.constantFrom(LAST_CHUNK, '0\r\ntrailer: x\r\n\r\n', '000\r\n\r\n'),
    mostly(fc.constant(undefined), fc.nat(1_000)),
  )
  .map(([interim, head, chunks, last, cut]) => interim + head + (chunks.join('') + last).slice(0, cut));
const anyResponse = mostly(
  anyChunkedResponse,
  fc
    .tuple(anyData, fc.boolean())
    .map(([data, hasLength]) => headOf(undefined, 200, hasLength ? `content-length: ${data.length}\r\n` : '') + data),
  10,
);

const { ca, node } = await createDevelopmentCertificates();

for (const isSecure of [false, true])
  describe(`the chunks of a model server's stream (${isSecure ? 'https' : 'http'})`, () => {
    const httpModule = isSecure ? https : http;

    /** Starts a server whose responses the test writes byte for byte. */
    async function startServer(t) {
      const server = isSecure ? tls.createServer({ cert: node.cert, key: node.key }) : net.createServer();
      const sockets = [];
      server.on(isSecure ? 'secureConnection' : 'connection', (socket) => {
        sockets.push(socket.setNoDelay());
        // The client resets the connection after a broken response.
        socket.on('error', () => undefined).on('data', () => server.emit('request', socket));
      });
      t.after(() => {
        server.close();
        for (const socket of sockets) socket.destroy();
      });
      await once(server.listen(0, '127.0.0.1'), 'listening');
      const options = { host: '127.0.0.1', port: server.address().port, ca: ca.cert, servername: 'localhost' };
      const connections = new Connections(isSecure, { isReplaced: () => false });
      async function start(request = connections.request({ ...options }, false)) {
        const call = new UpstreamCall(() => request.end(), { headersOf: () => [], onActivity() {}, onEnd() {} });
        const [socket] = await once(server, 'request');
        return { call, request, socket };
      }
      return { start, options, sockets };
    }

    /** Writes each piece in an iteration of its own, and then closes the connection. */
    async function send(socket, pieces) {
      for (const piece of pieces) {
        socket.write(piece, 'latin1');
        await nextIteration();
      }
      socket.end();
    }

    /** Looks at the parts only at the end, when later reads would have overwritten a shared buffer. */
    async function read(call, iterationsPerPart = 0) {
      const parts = [];
      let failure: string | undefined;
      try {
        for await (const { bytes } of call) {
          if (bytes.length > 0) parts.push(bytes);
          for (let left = iterationsPerPart; left > 0; left--) await nextIteration();
        }
      } catch (error) {
        // The parser's code for a bad chunk may differ.
        failure = error.message.replace(/HPE_\w+/, 'HPE');
      }
      return { text: Buffer.concat(parts).toString('latin1'), failure };
    }

    /** Returns the pieces in which the response emits its body. */
    function recordPieces(request) {
      const pieces = [];
      request.on('response', (response) => response.on('data', (bytes) => pieces.push(String(bytes))));
      return pieces;
    }

    it('have the same data and failure as with node:http, however they are split', async (t) => {
      const { start, options } = await startServer(t);
      const anySizes = fc.array(fc.constantFrom(1, 2, 3, 7, 50, 300, 9_000), { maxLength: 40, size: 'max' });
      await fc.assert(
        fc.asyncProperty(anyResponse, anySizes, fc.nat(3), async (response, sizes, iterationsPerPart) => {
          let offset = 0;
          const pieces = [...sizes, response.length].map((size) => {
            offset += size;
            return response.slice(offset - size, offset);
          });
          const run = async ({ call, socket }) =>
            (await Promise.all([read(call, iterationsPerPart), send(socket, pieces)]))[0];
          const expected = await run(await start(httpModule.request({ ...options, agent: false })));
          assert.deepEqual(await run(await start()), expected);
        }),
        { seed: Number(process.env.SEED ?? DEFAULT_SEED), numRuns: isSecure ? 60 : 150 },
      );
    });

    for (const type of ['text/event-stream', 'application/x-ndjson'])
      it(`are joined if one read brings them, also after an interim response (${type})`, async (t) => {
        const { call, request, socket } = await (await startServer(t)).start();
        const pieces = recordPieces(request);
        socket.write(`HTTP/1.1 100 Continue\r\n\r\n${headOf(type)}${chunksOf('a', 'b', 'c')}${LAST_CHUNK}`);
        assert.deepEqual([await read(call), pieces], [{ text: 'abc', failure: undefined }, ['abc']]);
      });

    it("are joined only up to the size of a sidecar's frame", async (t) => {
      const { call, request, socket } = await (await startServer(t)).start();
      const pieces = recordPieces(request);
      socket.write(headOf() + chunksOf(...Array(30).fill('x'.repeat(1_000))) + LAST_CHUNK);
      assert.equal((await read(call)).text.length, 30_000);
      assert.ok(pieces.every(({ length }) => length <= 12_288));
    });

    it('are still joined after a read that ends within a size line or a CRLF', async (t) => {
      const { start } = await startServer(t);
      const data = 'x'.repeat(17);
      const body = chunksOf(data, 'a', 'b') + LAST_CHUNK;
      for (const cut of [1, 2, 3, 4, 21, 22, 23]) {
        const { call, request, socket } = await start();
        const pieces = recordPieces(request);
        const result = read(call);
        socket.write(headOf() + body.slice(0, cut));
        await once(request, 'response');
        socket.write(body.slice(cut));
        assert.deepEqual(await result, { text: `${data}ab`, failure: undefined });
        assert.match(pieces.at(-1), /ab$/, `cut at ${cut}`);
      }
    });

    it('may have extensions and trailers', async (t) => {
      const { start } = await startServer(t);
      for (const encode of EXTENDED_CHUNKS) {
        const { call, socket } = await start();
        socket.write(`${headOf()}${chunkOf('a')}${encode('b')}${chunkOf('c')}0\r\ntrailer: x\r\n\r\n`);
        assert.deepEqual(await read(call), { text: 'abc', failure: undefined });
      }
    });

    it('are delivered up to a bad chunk, which is an error', async (t) => {
      const { start } = await startServer(t);
      for (const encode of BROKEN_CHUNKS) {
        const { call, socket } = await start();
        socket.write(headOf() + chunksOf('a', 'b') + encode('c') + LAST_CHUNK);
        const { text, failure } = await read(call);
        assert.match(`${text}: ${failure}`, /^abc?: .*not HTTP/, String(encode));
      }
    });

    it('keep their data while another connection is read', async (t) => {
      const { start } = await startServer(t);
      const [first, second] = [await start(), await start()];
      const results = [read(first.call), read(second.call)];
      for (const [{ request, socket }, body] of [
        [first, `${chunkOf('first')}1`],
        [second, chunkOf('z'.repeat(200)) + LAST_CHUNK],
      ]) {
        socket.write(headOf());
        const [response] = await once(request, 'response');
        socket.write(body);
        await once(response, 'data');
      }
      first.socket.write(`\r\n!\r\n${LAST_CHUNK}`);
      assert.deepEqual(
        (await Promise.all(results)).map(({ text }) => text),
        ['first!', 'z'.repeat(200)],
      );
    });

    it('wait in the kernel while their reader is behind, and precede a later failure', async (t) => {
      const { call, request, socket } = await (await startServer(t)).start();
      socket.write(headOf() + chunkOf('a'));
      await call.next();
      await nextIteration();
      const { bytesRead } = request.socket;
      await send(socket, Array(50).fill(chunkOf('b')));
      assert.equal(request.socket.bytesRead, bytesRead);
      const { text, failure } = await read(call);
      assert.equal(text, 'b'.repeat(50));
      assert.match(failure, /broke off/);
    });

    if (!isSecure)
      it('are read one part at a time, however long their backlog is', async (t) => {
        const { call, request, socket } = await (await startServer(t)).start();
        socket.write(headOf() + chunkOf('a'));
        await call.next();
        const { bytesRead } = request.socket;
        socket.write(chunkOf('b'.repeat(100)).repeat(600) + LAST_CHUNK);
        const { bytes } = (await call.next()).value;
        for (let left = 5; left > 0; left--) await nextIteration();
        assert.ok(request.socket.bytesRead - bytesRead <= 12_288, `${request.socket.bytesRead - bytesRead} bytes`);
        assert.equal(Buffer.from(bytes) + (await read(call)).text, 'b'.repeat(60_000));
      });

    if (!isSecure)
      it('do not limit the reads of a body that is no stream', async (t) => {
        const { call, request, socket } = await (await startServer(t)).start();
        const pieces = recordPieces(request);
        const result = read(call);
        socket.write(headOf('application/json', 200, 'content-length: 1000000\r\n') + 'x'.repeat(1_000_000));
        assert.equal((await result).text.length, 1_000_000);
        assert.ok(pieces.slice(1).some(({ length }) => length > 12_288));
      });

    it('end their call without its reader, if the end came with the last read', async (t) => {
      const { call, socket } = await (await startServer(t)).start();
      socket.write(headOf() + chunksOf('a', 'b') + LAST_CHUNK);
      await until(() => call.isEnded);
      assert.deepEqual(await read(call), { text: 'ab', failure: undefined });
    });

    it('are joined on a reused connection, which a slow reader does not leave paused', async (t) => {
      const { start, sockets } = await startServer(t);
      /** The reader is behind when the end of the body arrives. */
      async function fetchSlowly(type) {
        const { call, request, socket } = await start();
        const pieces = recordPieces(request);
        socket.write(headOf(type) + chunksOf('a', 'b'));
        await until(() => call.queue.length > 0);
        await new Promise((resolve) => socket.write(chunkOf('c') + LAST_CHUNK, resolve));
        assert.deepEqual(await read(call, 2), { text: 'abc', failure: undefined });
        await nextIteration();
        return { request, pieces };
      }
      // The second connection stays idle until its timeout, which shows that the server keeps it open.
      await fetchSlowly('application/json');
      await fetchSlowly('application/json');
      await until(() => sockets[1].destroyed);
      assert.equal((await fetchSlowly('application/json')).request.socket.isPaused(), false);
      const { request, pieces } = await fetchSlowly('text/event-stream');
      assert.deepEqual([request.reusedSocket, pieces], [true, ['ab', 'c']]);
    });

    it('all reach other code that listens to their socket', async (t) => {
      const { call, request, socket } = await (await startServer(t)).start();
      const response = headOf() + chunksOf('a', 'b') + LAST_CHUNK;
      let recording = '';
      request.socket.on('data', (bytes) => (recording += bytes));
      socket.write(response);
      assert.deepEqual([(await read(call)).text, recording], ['ab', response]);
    });

    it('all reach a recorder that opens its own socket with the same options', async (t) => {
      const { options, sockets } = await startServer(t);
      let recordedOptions: object | undefined;
      new ChunkJoiner((onread) => {
        recordedOptions = { ...options, onread };
        return new net.Socket();
      });
      const socket = (isSecure ? tls : net).connect(recordedOptions);
      await until(() => sockets.length === 1);
      sockets[0].end(chunkOf('a'));
      assert.equal((await socket.toArray()).join(''), chunkOf('a'));
    });

    it('are left to node:http by a runtime that ignores the option onread', async (t) => {
      const { createConnection } = httpModule.Agent.prototype;
      const { mock } = t.mock.method(httpModule.Agent.prototype, 'createConnection', function (options, callback) {
        return createConnection.call(this, { ...options, onread: undefined }, callback);
      });
      const { call, socket } = await (await startServer(t)).start();
      assert.equal(mock.callCount(), 1);
      mock.restore();
      socket.write(headOf() + chunksOf('a', 'b') + LAST_CHUNK);
      assert.deepEqual(await read(call), { text: 'ab', failure: undefined });
    });

    it('need no method createConnection, which an agent of Bun 1.3 lacks', (t) => {
      const { prototype } = httpModule.Agent;
      const { createConnection } = prototype;
      t.after(() => Object.assign(prototype, { createConnection }));
      prototype.createConnection = undefined;
      assert.doesNotThrow(() => new Connections(isSecure));
    });
  });
