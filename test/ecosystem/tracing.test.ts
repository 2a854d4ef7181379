// The manual's setups with the current OpenTelemetry SDK and Sentry, which need a newer Node.js than the oldest that RpcNet supports.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { join } from 'node:path';
import { before, describe, it } from 'node:test';
import { generatorProject } from '../support/generator-project.ts';
import { packInto } from '../support/packed-package.ts';
import { expectOneOtlpTrace, PIPELINE_TRACE, startPipeline, traceTree } from '../support/trace-collector.ts';
import { codeBlocks, readDocument } from '../unit/docs/markdown.ts';
import { shell } from './shell.ts';

const PACKAGES = [
  'node@24',
  'zod@4',
  '@opentelemetry/sdk-node@0.302.0',
  '@opentelemetry/sdk-metrics@3.1.2',
  '@opentelemetry/exporter-metrics-otlp-proto@0.302.0',
  '@sentry/node@11.27.0',
];
const project = generatorProject({
  'package.json': '{ "type": "module" }',
  'telemetry.mjs': codeBlocks(readDocument('docs/how-to/tracing.md'), 'js')[0],
  'sentry.js': codeBlocks(readDocument('docs/how-to/sentry.md'), 'js')[0],
});
const start = (t, setup) =>
  startPipeline(t, { project, command: [join(project, 'node_modules/.bin/node'), '--import', setup] });

/** The items of the envelopes that Sentry's SDK has sent. */
const itemsOf = (bodies) =>
  bodies.flatMap(({ text }) =>
    text
      .split('\n')
      .filter(Boolean)
      .map((line) => JSON.parse(line)),
  );

describe("the manual's setup", () => {
  before(() => shell(`npm install --no-audit --no-fund ${packInto(project)} ${PACKAGES.join(' ')}`, project));

  it('for OpenTelemetry exports one trace, and metrics at a shutdown', async (t) => {
    const pipeline = await start(t, './telemetry.mjs');
    await expectOneOtlpTrace(pipeline);
    const store = pipeline.children[1];
    store.kill('SIGTERM');
    await once(store, 'exit');
    assert.ok(pipeline.bodies.some(({ path, text }) => path === '/v1/metrics' && text.includes('Store.read')));
  });

  it("for Sentry exports a trace for each request, and reports a handler's fault under its own user", async (t) => {
    const { origin, bodies, until, errors } = await start(t, './sentry.js');
    assert.equal(await (await fetch(`${origin}/page`)).json(), 'page of data');
    const spansOfPage = () => {
      const spans = itemsOf(bodies).flatMap(({ items = [] }) => items);
      const traceId = spans.find(({ name }) => name === 'layout')?.trace_id;
      return spans
        .filter((span) => span.trace_id === traceId)
        .map((span) => ({ ...span, id: span.span_id, parent: span.parent_span_id, start: span.start_timestamp }));
    };
    await until('all spans', () => traceTree(spansOfPage()).length > PIPELINE_TRACE.length);
    const [request, ...calls] = traceTree(spansOfPage());
    assert.match(request, /^GET/);
    assert.deepEqual(
      calls,
      PIPELINE_TRACE.map((line) => `  ${line}`),
    );

    const fail = (body) =>
      fetch(`${origin}/fail`, {
        method: 'POST',
        headers: { 'content-type': 'application/json' },
        body: JSON.stringify(body),
      });
    await fail({ ms: 0, code: 'NOT_FOUND' });
    await Promise.all([fail({ user: 'first', ms: 500 }), fail({ user: 'second', ms: 0 })]);
    await fail({ ms: 0 });
    const reports = () => itemsOf(bodies).filter(({ exception }) => exception);
    await until('three reports', () => reports().length >= 3);
    assert.deepEqual(
      reports()
        .map(({ exception, user }) => `${exception.values.at(-1).value}: ${user?.id}`)
        .sort(),
      ['the fault of first: first', 'the fault of nobody: undefined', 'the fault of second: second'],
    );
    assert.doesNotMatch(errors(), /sentry/i);
  });
});
