import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type IncomingMessage, request } from 'node:http';
import { type AddressInfo, connect } from 'node:net';
import { after, before, describe, it } from 'node:test';
import { Deferred } from '../../../src/base/util/wait.ts';
import { HttpGateway, oneAtATime } from '../../../src/http.ts';
import { computeMethods, computeService } from '../../golden/codegen/generated/compute/index.ts';

describe('the listener of a gateway, at a server of node:http', () => {
  const aborted: Record<string, Deferred<void>> = { run: new Deferred(), watch: new Deferred() };
  let made = 0;
  const service = computeService({
    async processTask(taskId, result, { signal }) {
      if (taskId !== 'hang') return { taskId, result, workerLabel: '' };
      signal.addEventListener('abort', () => aborted.run?.resolve());
      return new Promise(() => undefined);
    },
    async *watch(_topic, _since, { signal }) {
      signal.addEventListener('abort', () => aborted.watch?.resolve());
      for (; made < 10_000; made++) yield { done: made, note: 'x'.repeat(50_000) };
    },
    upload: () => ({ done: 0 }),
    async *chat() {},
    ping: () => undefined,
  });
  const gateway = new HttpGateway(service)
    .route('/run', computeMethods.processTask)
    .route('/watch', computeMethods.watch, () => ({ timeoutMs: 0 }));
  const http = createServer(gateway.listener);
  before(() => once(http.listen(0, '127.0.0.1'), 'listening'));
  after(() => http.close());

  it('answers with the headers that were set before', async () => {
    http.prependOnceListener('request', (_, response) => response.setHeader('access-control-allow-origin', '*'));
    const response = await post('/run', { taskId: 'a', data: '' });
    assert.deepEqual([response.statusCode, response.headers['access-control-allow-origin']], [200, '*']);
    assert.equal((await response.toArray()).join(''), '{"taskId":"a","result":"","workerLabel":""}');
  });

  it('keeps a question mark in the query', async () => {
    gateway.route('/ask', { ...computeMethods.processTask, safe: true });
    const response = await fetch(`http://127.0.0.1:${(http.address() as AddressInfo).port}/ask?taskId=why?&data=`);
    assert.match(await response.text(), /"taskId":"why\?"/);
  });

  it('takes a body that a framework has read', async () => {
    http.prependOnceListener('request', (incoming) => Object.assign(incoming, { body: { taskId: 'b', data: '' } }));
    assert.match((await (await post('/run', {})).toArray()).join(''), /"taskId":"b"/);
  });

  it('reads the body itself when a framework has only set a placeholder', async () => {
    http.prependOnceListener('request', (incoming) => Object.assign(incoming, { body: {} }));
    assert.match((await (await post('/run', { taskId: 'c', data: '' })).toArray()).join(''), /"taskId":"c"/);
  });

  it('cancels a call when the client leaves', async () => {
    const call = request(optionsOf('/run'));
    call.on('error', () => undefined).end('{"taskId":"hang","data":""}');
    await once(http, 'request');
    call.destroy();
    await aborted.run?.promise;
  });

  it('makes no call for a client that left while a middleware waited', async () => {
    let calls = 0;
    gateway.route('/late', { ...computeMethods.processTask, safe: true }, () => ({ timeoutMs: ++calls }));
    const slow = createServer().listen(0, '127.0.0.1');
    await once(slow, 'listening');
    const socket = connect((slow.address() as AddressInfo).port, '127.0.0.1');
    socket.write('GET /late?taskId=a&data= HTTP/1.1\r\nhost: a\r\n\r\n');
    const [incoming, response] = await once(slow, 'request');
    socket.destroy();
    await once(response, 'close');
    gateway.listener(incoming, response);
    await once(slow.close(), 'close');
    await post('/run', { taskId: 'a', data: '' });
    assert.equal(calls, 0);
  });

  it('lets the handler wait while the client does not read, and cancels it in the end', async () => {
    const response = await post('/watch', { topic: 'a' });
    let before = -1;
    // Until the buffers on the way are full.
    for (; before < made; await new Promise((resolve) => setTimeout(resolve, 100))) before = made;
    assert.ok(made > 0 && made < 2_000, `${made} items were made`);
    response.destroy();
    await aborted.watch?.promise;
  });

  it('answers pipelined requests, and disconnects a client that sends too many', async () => {
    const body = '{"taskId":"a","data":""}';
    const head = `POST /run HTTP/1.1\r\nhost: a\r\ncontent-type: application/json\r\ncontent-length: ${body.length}\r\n`;
    const answersTo = async (count: number): Promise<number> => {
      const socket = connect((http.address() as AddressInfo).port, '127.0.0.1');
      socket.write(`${`${head}\r\n${body}`.repeat(count - 1)}${head}connection: close\r\n\r\n${body}`);
      return (await socket.toArray().catch(() => [])).join('').split('200 OK').length - 1;
    };
    assert.equal(await answersTo(10), 10);
    assert.ok((await answersTo(100)) < 100);
  });

  it('has the same guard for other listeners, so that every response that they get closes when its client leaves', async (test) => {
    const open = new Set<object>();
    const other = createServer(
      oneAtATime((_, response) => {
        open.add(response.once('close', () => open.delete(response)));
        response.flushHeaders();
      }),
    );
    test.after(() => other.close());
    await once(other.listen(0, '127.0.0.1'), 'listening');
    const socket = connect((other.address() as AddressInfo).port, '127.0.0.1');
    socket.write('GET /watch HTTP/1.1\r\nhost: a\r\n\r\n'.repeat(10));
    const [[, first]] = await Promise.all([once(other, 'request'), once(socket, 'data')]);
    socket.destroy();
    await once(first, 'close');
    assert.equal(open.size, 0);
  });

  it('makes no stack traces for the requests of a client that it disconnects', async () => {
    const { stackTraceLimit } = Error;
    const socket = connect((http.address() as AddressInfo).port, '127.0.0.1').on('error', () => undefined);
    socket.resume().write('GET /none HTTP/1.1\r\nhost: a\r\n\r\n'.repeat(100));
    const aborted = new Deferred<Error>();
    const watch = (incoming: IncomingMessage): void => void incoming.on('error', aborted.resolve);
    http.on('request', watch);
    const { stack } = await aborted.promise;
    http.off('request', watch);
    assert.deepEqual([stack, Error.stackTraceLimit], ['Error: aborted', stackTraceLimit]);
  });

  it('takes a body in thousands of tiny chunks', async () => {
    const head =
      'POST /run HTTP/1.1\r\nhost: a\r\ncontent-type: application/json\r\ntransfer-encoding: chunked\r\nconnection: close';
    const answerTo = async (spaces: number): Promise<string> => {
      const socket = connect((http.address() as AddressInfo).port, '127.0.0.1');
      socket.write(`${head}\r\n\r\n${'1\r\n \r\n'.repeat(spaces)}18\r\n{"taskId":"a","data":""}\r\n0\r\n\r\n`);
      return (await socket.toArray().catch(() => [])).join('');
    };
    assert.match(await answerTo(5_000), /200 OK/);
  });

  async function post(path: string, body: unknown): Promise<IncomingMessage> {
    const [response] = await once(request(optionsOf(path)).end(JSON.stringify(body)), 'response');
    return response;
  }

  function optionsOf(path: string): object {
    const { port } = http.address() as AddressInfo;
    return { port, path, method: 'POST', headers: { 'content-type': 'application/json' }, agent: false };
  }
});
