import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { SpanKind, trace } from '@opentelemetry/api';
import { ClusterClient, WorkerRegistry } from '../../../src/cluster.ts';
import { Client, RpcError, rawMethod, Server } from '../../../src/index.ts';
import { traceRpcNet } from '../../../src/opentelemetry.ts';
import type { CallContext } from '../../../src/rpc/calls/call-context.ts';
import { createDevelopmentCertificates } from '../../../src/transports/certs/development-certificates.ts';
import { recordSpans, spanTree } from '../../support/recorded-spans.ts';
import { available } from '../../support/transport-by-name.ts';

const page = rawMethod('Render.page', 'unary', { idempotent: true });
const tokens = rawMethod('Render.tokens', 'serverStreaming');

const exporter = recordSpans();
traceRpcNet();

for (const transport of available('quic', 'tls')) {
  describe(`a call by ${transport} through a gateway to the workers of a cluster`, () => {
    let servers: Server[] = [];
    let workers: ClusterClient;
    let client: Client;

    before(async () => {
      exporter.reset();
      const { ca, node } = await createDevelopmentCertificates();
      const start = async (nodeId: string, seeds: readonly string[], tags = {}) => {
        const server = new Server({ ...node, ca: ca.cert, transport });
        servers.push(server);
        const address = await server.listen('127.0.0.1:0');
        return { server, address, cluster: await server.enableCluster({ nodeId, seeds, tags, profile: 'local' }) };
      };
      const gateway = await start('gateway', []);
      let refusals = 1;
      for (const nodeId of ['worker-1', 'worker-2']) {
        const { server } = await start(nodeId, [gateway.address], { role: 'worker' });
        server.registerMethod({ kind: 'unary', method: page, handle: render });
        server.registerMethod({ kind: 'serverStreaming', method: tokens, handle: generate });
      }
      async function render(request: Uint8Array): Promise<Uint8Array> {
        if (refusals-- > 0) throw new RpcError('UNAVAILABLE', 'warming up');
        trace.getTracer('app').startSpan('database').end();
        return request;
      }
      workers = new ClusterClient(new WorkerRegistry(gateway.cluster));
      const channel = workers.channel('role=worker');
      gateway.server.registerMethod({
        kind: 'unary',
        method: rawMethod('Gateway.page'),
        async handle(request: Uint8Array, context: CallContext) {
          const answer = await channel.unary(page, request, context.callOptions());
          for await (const _ of channel.stream(tokens, request, context.callOptions()));
          return answer;
        },
      });
      await gateway.cluster.ready({ minNodes: 3 });
      client = await Client.connect(gateway.address, { ca: ca.cert, transport });
    });

    after(async () => {
      await client.close();
      await workers.close();
      await Promise.all(servers.map((server) => server.close({ graceMs: 0 })));
      servers = [];
    });

    it('is one trace, with an attempt that failed and what handlers do in it', async () => {
      await client.callRaw('Gateway.page', Buffer.from('hello'));
      const spans = exporter.getFinishedSpans();
      assert.deepEqual(spanTree(spans), [
        'CLIENT Gateway.page OK',
        '  SERVER Gateway.page OK',
        '    INTERNAL Render.page OK',
        '      CLIENT Render.page UNAVAILABLE!',
        '        SERVER Render.page UNAVAILABLE!',
        '      CLIENT Render.page OK',
        '        SERVER Render.page OK',
        '          INTERNAL database',
        '    INTERNAL Render.tokens OK',
        '      CLIENT Render.tokens OK',
        '        SERVER Render.tokens OK',
        '          INTERNAL token',
        '          INTERNAL token',
      ]);
      assert.equal(new Set(spans.map((span) => span.spanContext().traceId)).size, 1);
      for (const { attributes, kind, name } of spans.filter((span) => span.kind !== SpanKind.INTERNAL)) {
        assert.equal(attributes['network.transport'], transport === 'tls' ? 'tcp' : 'quic', `${kind} ${name}`);
        assert.equal(attributes['network.peer.address'], '127.0.0.1');
        assert.equal(attributes['server.address'], '127.0.0.1');
      }
    });
  });
}

async function* generate(): AsyncGenerator<Uint8Array> {
  for (const text of ['a', 'b']) {
    trace.getTracer('app').startSpan('token').end();
    yield Buffer.from(text);
  }
}
