// V8 records ten frames. One more function on the way to a stream's first attempt can push the
// application's frame out of a stack trace, which no other test would notice.
import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { ClusterClient, joinCluster, WorkerRegistry } from '../../../src/cluster.ts';
import { readText, writeText } from '../../../src/generated.ts';
import { createDevelopmentCertificates, RpcError } from '../../../src/index.ts';

const text = {
  encode: (value, writer) => void writeText(writer, value.text),
  decode: (reader) => ({ text: readText(reader) }),
};
const method = { name: 'Echo.fail', kind: 'serverStreaming', request: text, response: text, fingerprint: '' };

async function* handle(request) {
  if (request.text === 'late') yield request;
  throw new RpcError('NOT_FOUND', 'as planned');
}

const throwingStrategy = { name: 'throwing', pick: () => JSON.parse('') };

/** Each function gets the caller's `ClusterClient`, and returns what differs from a plain stream. */
const FAILURES = {
  'an error before the first item': () => ({}),
  'an error after the first item': () => ({ request: { text: 'late' } }),
  'an invalid timeout': () => ({ options: { timeoutMs: -1 } }),
  'an invalid priority': () => ({ options: { priority: 'high' } }),
  'an invalid request': () => ({ request: { text: 1 } }),
  'an aborted signal': () => ({ options: { signal: AbortSignal.abort() } }),
  'an invalid filter': (workers) => ({ channel: workers.channel('==') }),
  'a strategy that throws': (workers) => ({
    channel: new ClusterClient(new WorkerRegistry(workers.registry.source, throwingStrategy)).channel(),
  }),
  'no worker': (workers) => ({ channel: workers.channel('role=none'), options: { timeoutMs: 30 } }),
};

describe("the stack trace of a pool's stream", () => {
  const nodes = [];
  before(async () => {
    const { ca, node } = await createDevelopmentCertificates();
    const common = { identity: { ...node, ca: ca.cert }, listen: '127.0.0.1:0', closeOnSignal: false };
    const services = [{ name: 'Echo', methods: [{ kind: method.kind, method, handle }] }];
    nodes.push(await joinCluster({ ...common, tags: { role: 'worker' }, services }));
    nodes.push(await joinCluster({ ...common, seeds: [nodes[0].server.address] }));
  });
  after(() => Promise.all(nodes.map((node) => node.close({ graceMs: 0 }))));

  async function myReader({ channel = nodes[1].workers.channel(), request = { text: '' }, options }, resume) {
    for await (const item of channel.stream(method, request, { ...options, resume })) assert.equal(item.text, 'late');
  }

  for (const [name, failureAt] of Object.entries(FAILURES))
    for (const resume of [undefined, (request) => request])
      it(`names the reader after ${name}${resume ? ', with resume' : ''}`, async () => {
        await assert.rejects(myReader(failureAt(nodes[1].workers), resume), { stack: /myReader/ });
      });
});
