import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { HttpGateway } from '../../../../src/http.ts';
import { defineService, RpcError, stream } from '../../../../src/index.ts';
import { TestNetwork } from '../../../../src/testing.ts';

const Bytes = stream(z.instanceof(Uint8Array));
const files = defineService('Files', {
  progress: { input: Bytes, output: stream(z.string()) },
  echo: { input: Bytes, output: Bytes },
  count: { input: Bytes, output: z.number() },
});
const service = files.implement({
  async *echo(file) {
    yield* file;
  },
  async *progress(file) {
    yield 'begun…';
    for await (const chunk of file) if (chunk[0] === 1) return;
  },
  async count(file) {
    let bytes = 0;
    for await (const chunk of file) bytes += chunk.length;
    return bytes;
  },
});

describe('an upload that makes no progress', () => {
  it('gets 408 when its client stops sending', async () => {
    const { network, post } = start();
    const response = await network.run(
      post('/count', new ReadableStream({ start: (body) => body.enqueue(new Uint8Array(1)) })),
    );
    assert.equal(response.status, 408);
  });

  it('fails, and is read to its end, when its client reads no response before that end', async () => {
    const { network, post } = start();
    let chunks = 0;
    const body = new ReadableStream({
      pull: (file) => (++chunks < 1_000 ? file.enqueue(new Uint8Array(65_536)) : file.close()),
    });
    const response = await network.run(post('/echo', body));
    await network.advance(50_000);
    assert.ok(chunks < 1_000);
    await network.advance(20_000);
    assert.equal(chunks, 1_000);
    await assert.rejects(network.run(response.arrayBuffer()), { code: 'INTERNAL' });
  });
});

describe('an upload that is refused while its client still sends', () => {
  it('is read to its end, however long that takes', async () => {
    const { network, post } = start();
    let chunks = 0;
    const pull = async (file) => {
      await new Promise((resolve) => network.clock.schedule(1_000, resolve));
      if (++chunks < 200) file.enqueue(new Uint8Array(1_000));
      else file.close();
    };
    const response = await network.run(post('/refused', new ReadableStream({ pull })));
    assert.equal(response.status, 403);
    await network.advance(250_000);
    assert.equal(chunks, 200);
  });
});

describe('many uploads of small chunks', () => {
  it('are read over many iterations of the event loop, and arrive complete', async () => {
    const { network, post } = start();
    const senders = [];
    let readCount = 0;
    const responses = Array.from({ length: 50 }, async () => {
      let count = 0;
      const pull = async (file) => {
        if (count === 1) await new Promise((send) => senders.push(send));
        readCount++;
        if (count++ < 40) file.enqueue(new Uint8Array(10));
        else file.close();
      };
      return (await post('/count', new ReadableStream({ pull }, { highWaterMark: 0 }))).json();
    });
    await network.advance(1_000);
    readCount = 0;
    for (const send of senders) send();
    await new Promise((done) => setImmediate(done));
    assert.ok(readCount >= 50 && readCount < 300, `${readCount} chunks were read at once`);
    assert.deepEqual(new Set(await network.run(Promise.all(responses))), new Set([400]));
  });
});

describe('the response to an upload', () => {
  it('is read ahead over many iterations of the event loop', async () => {
    const network = new TestNetwork();
    let readCount = 0;
    const next = async () => ({ done: false, value: `${readCount++}` });
    const channel = { unary() {}, stream: () => ({ next }) };
    const gateway = new HttpGateway(channel, { runtime: network.host('gateway') });
    gateway.route('/progress', files.methods.progress);
    void gateway.fetch(
      new Request('http://gateway/progress', { method: 'POST', duplex: 'half', body: new ReadableStream() }),
    );
    while (readCount === 0) await new Promise((done) => setImmediate(done));
    assert.ok(readCount > 100 && readCount < 1_000, `${readCount}`);
  });

  async function responseAfter(
    last: (file: WritableStreamDefaultWriter) => unknown,
  ): Promise<{ response: Response; text: string }> {
    const { network, post } = start();
    const { readable, writable } = new TransformStream();
    const pending = post('/progress', readable);
    await network.advance(40_000);
    assert.equal(await Promise.race([pending, 'held']), 'held');
    last(writable.getWriter());
    const response = await network.run(pending);
    return { response, text: await network.run(response.text()) };
  }

  it('begins when the file has ended', async () => {
    assert.match((await responseAfter((file) => file.close())).text, /^data: "begun…".*event: end/su);
  });

  it('has the status of an upload that fails after the first event', async () => {
    assert.equal((await responseAfter((file) => file.write(new Uint8Array(11)))).response.status, 413);
  });

  it('is sent with its length if it ends before the file', async () => {
    const { response, text } = await responseAfter((file) => file.write(Uint8Array.of(1)));
    assert.match(text, /event: end/);
    assert.equal(response.headers.get('content-length'), String(Buffer.byteLength(text)));
  });
});

function start(): { network: TestNetwork; post: (path: string, body: ReadableStream) => Promise<Response> } {
  const network = new TestNetwork();
  const gateway = new HttpGateway(service, { runtime: network.host('gateway') })
    .route('/echo', files.methods.echo, { download: {} })
    .route('/progress', files.methods.progress, { maxFileBytes: 10 })
    .route('/count', files.methods.count)
    .route('/refused', files.methods.count, () => {
      throw new RpcError('PERMISSION_DENIED', 'The quota is used up');
    });
  return {
    network,
    post: (path, body) => gateway.fetch(new Request(`http://gateway${path}`, { method: 'POST', duplex: 'half', body })),
  };
}
