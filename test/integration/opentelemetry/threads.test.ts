// Needs its own process: it registers the SDK of OpenTelemetry.
import assert from 'node:assert/strict';
import { after, describe, it } from 'node:test';
import { Client, createDevelopmentCertificates, Server, threaded } from '../../../src/index.ts';
import { traceRpcNet } from '../../../src/opentelemetry.ts';
import { freePorts } from '../../support/free-ports.ts';
import { recordSpans } from '../../support/recorded-spans.ts';
import { traced } from '../../support/threaded/traced.ts';

const { ca, node } = await createDevelopmentCertificates();
const CALLER = { traceparent: `00-${'1'.repeat(32)}-${'2'.repeat(16)}-01`, baggage: 'plan=gold' };
const exporter = recordSpans();
const serverSpan = () => exporter.getFinishedSpans().at(-1).spanContext();

// The clients are created before tracing starts, so that they send only the metadata that a test gives.
const clients = { traced: undefined, untraced: undefined };
const ports = await freePorts(2);
for (const [index, name] of Object.keys(clients).entries())
  clients[name] = new Client(`127.0.0.1:${ports[index]}`, { ...node, ca: ca.cert });
traceRpcNet({ trustRemote: ({ metadata }) => metadata.stranger === undefined });

for (const [name, client] of Object.entries(clients)) {
  const isTraced = name === 'traced';
  const module = new URL('../../support/threaded/traced.ts', import.meta.url);
  const server = new Server({ ...node, ca: ca.cert }).register(threaded(traced, module, { data: { isTraced } }));
  await server.listen(client.address);
  after(() => client.close().then(() => server.close({ graceMs: 0 })));
  const service = traced.client(client);

  describe(`a handler in a thread that is ${name}`, () => {
    it("passes on the server's span and the baggage of a trusted caller", async () => {
      const { spanId, inherited } = await service.describe(0, { metadata: CALLER });
      const traceparent = `00-${'1'.repeat(32)}-${serverSpan().spanId}-01`;
      assert.deepEqual(inherited, { traceparent, baggage: 'plan=gold', own: '' });
      assert.equal(spanId, isTraced ? serverSpan().spanId : undefined);
    });

    it('passes on nothing of a caller that trustRemote rejects', async () => {
      const { inherited } = await service.describe(0, { metadata: { ...CALLER, tracestate: 'a=b', stranger: '' } });
      assert.deepEqual(inherited, { traceparent: `00-${serverSpan().traceId}-${serverSpan().spanId}-01`, own: '' });
      assert.notEqual(serverSpan().traceId, '1'.repeat(32));
    });

    it('serves calls whose metadata is at its limits, and does not push its own call over them', async () => {
      const { keys, inherited } = await service.describe(8_180, { metadata: { large: 'x'.repeat(8_180) } });
      assert.deepEqual([keys, Object.keys(inherited)], [['large'], ['own']]);
      const metadata = Object.fromEntries(Array.from({ length: 128 }, (_, index) => [`k${index}`, '']));
      assert.equal((await service.describe(0, { metadata })).keys.length, 128);
    });

    it('leaves room for the tenant and user that its own call inherits', async () => {
      const { inherited } = await service.describe(7_100, { tenant: 'acme', user: { id: 'x'.repeat(1_020) } });
      assert.deepEqual(Object.keys(inherited), ['own']);
    });

    if (isTraced)
      it("runs each step of a stream in the server's span", async () => {
        const spanIds = [];
        for await (const spanId of service.spans()) spanIds.push(spanId);
        assert.deepEqual(spanIds, [serverSpan().spanId, serverSpan().spanId]);
      });
  });
}
