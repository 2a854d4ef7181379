// Needs its own process: it replaces the standard error, to which the default logger writes.
import assert from 'node:assert/strict';
import { describe, it, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { z } from 'zod';
import { joinCluster } from '../../../src/cluster.ts';
import { HttpGateway } from '../../../src/http.ts';
import { createDevelopmentCertificates, defineService, Server } from '../../../src/index.ts';

const cart = defineService('Cart', { read: { output: z.string(), safe: true, timeoutMs: 30_000 } });
const service = cart.implement({ read: () => Promise.reject(new Error('No database')) });
const { ca, node: certificate } = await createDevelopmentCertificates();
const identity = { ...certificate, ca: ca.cert };
const WORKER = { tags: { role: 'worker' }, services: [service] };

/** Returns a function that reads the lines of the default log that contain `text`. */
function recordLog(t: TestContext): (text: string) => string[] {
  const write = t.mock.method(process.stderr, 'write', () => true);
  return (text) => write.mock.calls.map(({ arguments: [line] }) => `${line}`).filter((line) => line.includes(text));
}

async function join(t: TestContext, options = {}) {
  const node = await joinCluster({ identity, listen: '127.0.0.1:0', closeOnSignal: false, ...options });
  t.after(() => node.close({ graceMs: 0 }));
  return node;
}

describe("the default log's field at", () => {
  it('names each node of a process, with or without a given id, and the node of a gateway', async (t) => {
    const linesWith = recordLog(t);
    const front = await join(t, { nodeId: 'front' });
    const seeds = [front.server.address];
    const workers = [await join(t, { ...WORKER, seeds, nodeId: 'cart-1' }), await join(t, { ...WORKER, seeds })];
    const nodeIds = workers.map(({ cluster }) => cluster.localNodeId());
    const gateway = new HttpGateway(front);
    t.after(() => gateway.close());
    for (const [index, nodeId] of nodeIds.entries()) {
      gateway.route(`/${index}`, cart.methods.read, () => ({ nodeId }));
      assert.equal((await gateway.fetch(new Request(`http://shop/${index}`))).status, 500);
    }
    const nodeOf = (line: string) => / at=(\S+)\n$/.exec(line)?.[1];
    assert.deepEqual(linesWith('No database').map(nodeOf), nodeIds);
    assert.deepEqual(new Set(linesWith("the server's log says why").map(nodeOf)), new Set(['front']));
  });

  it('names a server from the moment that it enables its cluster', async (t) => {
    const linesWith = recordLog(t);
    const server = new Server(identity);
    t.after(() => server.close({ graceMs: 0 }));
    await server.listen('127.0.0.1:0');
    server.runtime.logger.warn('a probe');
    await server.enableCluster({ nodeId: 'late' });
    server.runtime.logger.warn('a probe');
    assert.deepEqual(
      linesWith('a probe').map((line) => line.slice(line.indexOf('a probe'))),
      ['a probe\n', 'a probe at=late\n'],
    );
  });

  it("is not added for the application's own logger", async (t) => {
    const fieldLists = [];
    const logger = { debug() {}, info() {}, warn() {}, error: (_, fields) => fieldLists.push(Object.keys(fields)) };
    const node = await join(t, { ...WORKER, nodeId: 'own', server: { logger }, workers: { includeLocal: true } });
    await assert.rejects(node.client(cart).read(), { code: 'INTERNAL' });
    assert.ok(fieldLists.length > 0 && !fieldLists.flat().includes('at'));
  });
});

describe("an error about a gateway's own service", () => {
  it('names no address of the network', async (t) => {
    const linesWith = recordLog(t);
    const gateway = new HttpGateway(cart.implement({ read: ({ signal }) => sleep(30_000, '', { signal }) }));
    t.after(() => gateway.close({ graceMs: 0 }));
    await gateway.route('/read', cart.methods.read, () => ({ timeoutMs: 50 })).fetch(new Request('http://shop/read'));
    assert.match(linesWith('Cart.read').join(), /this-process:1/);
    assert.deepEqual(linesWith('127.0.0.1'), []);
  });
});
