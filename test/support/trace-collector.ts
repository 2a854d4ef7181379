// Runs traced-pipeline.mjs as real processes that export to a mock on loopback, as OTLP or as Sentry's envelopes.
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { copyFileSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { gunzipSync } from 'node:zlib';
import { REPOSITORY } from '../unit/docs/markdown.ts';

/** The spans of one `GET /page`, with the children of a span in the order of their start. */
export const PIPELINE_TRACE = [
  'Render.page',
  '  Render.page',
  '    Render.page',
  '  Render.page',
  '    Render.page',
  '      layout',
  '      Store.read',
  '        Store.read',
  '          Store.read',
];

/** `command` starts a program with its telemetry. `project` must be able to import `rpcnet`. */
export async function startPipeline(t, { project, command }) {
  const bodies = [];
  const collector = createServer(async (request, response) => {
    const bytes = await buffer(request).catch(() => Buffer.of());
    const isGzip = request.headers['content-encoding'] === 'gzip' && bytes.length > 0;
    bodies.push({ path: request.url, text: String(isGzip ? gunzipSync(bytes) : bytes) });
    response.end();
  });
  await once(collector.listen(0, '127.0.0.1'), 'listening');
  t.after(() => collector.close().closeAllConnections());
  const host = `127.0.0.1:${collector.address().port}`;
  const { NODE_TEST_CONTEXT: _, ...inherited } = process.env;
  const env = {
    ...inherited,
    OTEL_EXPORTER_OTLP_ENDPOINT: `http://${host}`,
    OTEL_EXPORTER_OTLP_TRACES_PROTOCOL: 'http/json',
    OTEL_BSP_SCHEDULE_DELAY: '100',
    OTEL_NODE_RESOURCE_DETECTORS: 'env',
    SENTRY_DSN: `http://key@${host}/1`,
  };
  copyFileSync(join(REPOSITORY, 'test/support/threaded/traced-pipeline.mjs'), join(project, 'pipeline.mjs'));
  rmSync(join(project, 'attempted'), { recursive: true, force: true });
  execFileSync(process.execPath, [join(REPOSITORY, 'dist/cli/rpcnet.js'), 'certs', '--force'], { cwd: project });

  let errors = '';
  async function until(what, find) {
    for (let attempt = 0; attempt < 600; attempt++) {
      const found = find();
      if (found) return found;
      await sleep(100);
    }
    assert.fail(`Timed out while waiting for ${what}. ${errors}`);
  }
  const children = [];
  async function start(...args) {
    const child = spawn(command[0], [...command.slice(1), 'pipeline.mjs', ...args], { cwd: project, env });
    children.push(child);
    t.after(() => child.kill('SIGKILL'));
    let output = '';
    child.stdout.on('data', (chunk) => (output += chunk));
    child.stderr.on('data', (chunk) => (errors += chunk));
    return (await until(args[0], () => /^ready (.*)\n/m.exec(output)))[1].split(' ');
  }
  const [seed, http] = await start('gateway');
  await Promise.all(['store', 'worker', 'worker'].map((role) => start(role, seed)));
  return { origin: `http://${http}`, bodies, until, children, errors: () => errors };
}

/** Indents the names of `{ id, parent, name, start }` by their depth. Waits are omitted, because they depend on timing. */
export function traceTree(spans) {
  const sorted = spans.filter(({ name }) => name !== 'wait for a worker').sort((a, b) => a.start - b.start);
  const lines = ({ id, name }) => [
    name,
    ...sorted.filter(({ parent }) => parent === id).flatMap((child) => lines(child).map((line) => `  ${line}`)),
  ];
  return sorted.filter(({ parent }) => !spans.some(({ id }) => id === parent)).flatMap(lines);
}

/** Checks that a request to a pipeline with OpenTelemetry's SDK continues the client's trace through all processes. */
export async function expectOneOtlpTrace({ origin, bodies, until }) {
  const traceId = 'a'.repeat(32);
  const response = await fetch(`${origin}/page`, { headers: { traceparent: `00-${traceId}-${'b'.repeat(16)}-01` } });
  assert.equal(await response.json(), 'page of data');
  const spans = () =>
    bodies
      .filter(({ path }) => path === '/v1/traces')
      .flatMap(({ text }) => JSON.parse(text).resourceSpans.flatMap(({ scopeSpans }) => scopeSpans))
      .flatMap((scope) => scope.spans)
      .filter((span) => span.traceId === traceId)
      .map((span) => ({ ...span, id: span.spanId, parent: span.parentSpanId, start: Number(span.startTimeUnixNano) }));
  await until('all spans', () => traceTree(spans()).length >= PIPELINE_TRACE.length);
  assert.deepEqual(traceTree(spans()), PIPELINE_TRACE);
}
