// Needs its own process: it registers the SDK of OpenTelemetry.
import assert from 'node:assert/strict';
import http from 'node:http';
import { syncBuiltinESMExports } from 'node:module';
import { describe, it } from 'node:test';
import { traceRpcNet } from '../../../src/opentelemetry.ts';
import { recordSpans } from '../../support/recorded-spans.ts';
import { ModelPool, SERVER_KINDS, until } from '../models/pool.ts';

const exporter = recordSpans();
traceRpcNet();
const TRACE_ID = '1'.repeat(32);
const traceparent = `00-${TRACE_ID}-${'2'.repeat(16)}-01`;

for (const kind of SERVER_KINDS)
  describe(`an LLM gateway with ${kind} servers`, () => {
    it("joins the client's trace, and serves a request whose trace headers are too large", async (t) => {
      const pool = new ModelPool(t, kind);
      await pool.gateway();
      const server = await pool.server('server');
      exporter.reset();
      await (await pool.chat({}, { headers: { traceparent } })).text();
      await until(() => exporter.getFinishedSpans().length > 0);
      for (const span of exporter.getFinishedSpans()) assert.equal(span.spanContext().traceId, TRACE_ID);
      assert.equal(server.requests.at(-1).headers.traceparent, traceparent);
      for (const headers of [{ traceparent: 'x'.repeat(9_000) }, { traceparent, tracestate: 'x'.repeat(9_000) }])
        assert.equal((await pool.chat({}, { headers })).status, 200);
    });

    it('sends only the traceparent that an instrumentation of node:http has set', async (t) => {
      const pool = new ModelPool(t, kind);
      await pool.gateway();
      const { request } = http;
      t.mock.method(http, 'request', (...args) => request(...args).setHeader('traceparent', 'instrumented'));
      syncBuiltinESMExports();
      t.after(() => {
        t.mock.restoreAll();
        syncBuiltinESMExports();
      });
      const server = await pool.server('server');
      await (await pool.chat({}, { headers: { traceparent } })).text();
      assert.equal(server.requests.at(-1).headers.traceparent, 'instrumented');
    });
  });
