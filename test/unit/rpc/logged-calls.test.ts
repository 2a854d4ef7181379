import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { createConsoleLogger } from '../../../src/base/system/console-logger.ts';
import { Server } from '../../../src/node/server.ts';
import { ClusterClient } from '../../../src/pool/client/cluster-client.ts';
import { WorkerRegistry } from '../../../src/pool/workers/worker-registry.ts';
import { Client } from '../../../src/rpc/client/client.ts';
import { TestNetwork } from '../../../src/testing.ts';
import { TestCluster } from '../../support/test-cluster.ts';

const EMPTY = Buffer.alloc(0);
const metadata = { traceparent: '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01' };

describe('the log at level debug', () => {
  it('shows connections and calls at both sides', async () => {
    const network = new TestNetwork({ latencyMs: 5 });
    const [here, there] = [debugLog(), debugLog()];
    const server = new Server({ cert: 'cert', key: 'key', runtime: network.host('server'), logger: there.logger });
    server.registerRaw('Test.echo', (bytes) => bytes);
    await network.run(server.listen('server:1'));
    const client = new Client('server:1', { runtime: network.host('client'), logger: here.logger });
    await network.run(client.connect());
    await network.run(client.callRaw('Test.echo', EMPTY, { metadata }));
    await assert.rejects(network.run(client.callRaw('Test.unknown', EMPTY)));
    await client.close();
    await network.advance(10);
    const trace = 'trace_id=0af7651916cd43dd8448eb211c80319c';
    assert.deepEqual(here.lines, [
      'connected address=server:1',
      `call ended method=Test.echo address=server:1 ${trace} ms=10 code=OK`,
      'call ended method=Test.unknown address=server:1 ms=10 code=UNIMPLEMENTED',
      'a connection has ended address=server:1 reason="the client was closed"',
    ]);
    assert.match(there.lines[0] ?? '', /^a client has connected address=client:/);
    assert.match(
      there.lines[1] ?? '',
      new RegExp(`^call served method=Test.echo from=client:\\d+ ms=0 code=OK ${trace}$`),
    );
    assert.match(there.lines[2] ?? '', /^a client has disconnected address=client:/);
    assert.equal(there.lines.length, 3);
  });

  it('shows which worker took a call, after how many attempts', async () => {
    const network = new TestCluster();
    const { lines, logger } = debugLog();
    const director = await network.node('director', {}, { logger });
    const worker = await network.worker('w0', ['director:1000']);
    await network.advance(1_000);
    const client = new ClusterClient(new WorkerRegistry(director.cluster));
    await network.run(client.callWorker('W.who', EMPTY));
    worker.server.admission.setReadOnly('the test says so');
    await assert.rejects(network.run(client.callWorker('W.who', EMPTY, 'role=worker', { timeoutMs: 500 })));
    const calls = lines.filter((line) => line.startsWith('call ended'));
    assert.match(calls[0] ?? '', /^call ended method=W.who workers="any tags" worker=w0 attempts=1 ms=[\d.]+ code=OK$/);
    assert.match(
      calls[1] ?? '',
      /^call ended method=W.who workers="role=worker" worker=w0 attempts=1 ms=[\d.]+ code=UNAVAILABLE$/,
    );
    assert.equal(calls.length, 2);
  });
});

describe('a client whose server cannot be reached', () => {
  it('says so once, after 2 s, while calls wait', async () => {
    const network = new TestNetwork();
    const client = new Client('nowhere:1', { runtime: network.host('client') });
    const call = assert.rejects(client.callRaw('Test.echo', EMPTY, { timeoutMs: 20_000 }));
    await network.advance(1_900);
    assert.deepEqual(network.logs, []);
    await network.run(call);
    assert.equal(network.logs.length, 1);
    assert.match(network.logs[0] ?? '', /warn could not connect yet, still trying: .* address=nowhere:1 reason=/);
  });

  it('says nothing where callers are told at once, as those of a cluster are', async () => {
    const network = new TestNetwork();
    await network.run(new Server({ cert: 'c', key: 'k', runtime: network.host('dead') }).listen('dead:1'));
    network.crash('dead');
    const client = new Client('dead:1', { whenDisconnected: 'fail', runtime: network.host('client') });
    await network.run(assert.rejects(client.callRaw('Test.echo', EMPTY, { timeoutMs: 4_000 })));
    assert.deepEqual(network.logs, []);
  });
});

/** A logger at level debug that keeps the lines, without time and level. */
function debugLog() {
  const lines: string[] = [];
  const write = (line: string): void => void lines.push(line.replace(/^\S+ \w+ /, '').trimEnd());
  return { lines, logger: createConsoleLogger({ level: 'debug', write }) };
}
