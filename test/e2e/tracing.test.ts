import assert from 'node:assert/strict';
import { it } from 'node:test';
import { expectOneOtlpTrace, startPipeline } from '../support/trace-collector.ts';
import { readDocument } from '../unit/docs/markdown.ts';
import { ReadmeProject } from './readme-project.ts';

it("continues one trace through HTTP, a retry, a worker thread and a nested call, with the manual's setup", async (t) => {
  const project = await ReadmeProject.create();
  t.after(() => project.close());
  for (const name of ['zod', '@opentelemetry']) await project.install(name);
  await project.write('package.json', '{ "type": "module" }');
  await project.write('telemetry.mjs', readDocument('examples/telemetry/telemetry.ts'));
  const command = [process.execPath, '--import', 'tsx', '--import', './telemetry.mjs'];
  const pipeline = await startPipeline(t, { project: project.folder, command });
  await expectOneOtlpTrace(pipeline);
  assert.doesNotMatch(pipeline.errors(), / error /);
});
