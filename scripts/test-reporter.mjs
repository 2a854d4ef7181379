// A reporter for node:test that prints a line for each finished file, each failure, and a summary that ends with the counts.
// scripts/run-tests.mjs passes the number of files in RPCNET_TEST_FILES.
import { readFileSync } from 'node:fs';
import { basename, relative } from 'node:path';
import { pathToFileURL } from 'node:url';
import { inspect } from 'node:util';
import { withSourcePositions } from '../test/support/bundled-sources.mjs';

const MAX_OUTPUT_CHARACTERS = 4_000;

export default async function* report(events) {
  const startedAt = performance.now();
  const counts = { passed: 0, failed: 0, skipped: 0 };
  const [failures, skipReasons, outputs] = [[], new Set(), new Map()];
  let finished = 0;
  for await (const { type, data } of events) {
    if (type === 'test:stdout' || type === 'test:stderr') {
      outputs.set(data.file, `${outputs.get(data.file) ?? ''}${data.message}`.slice(-MAX_OUTPUT_CHARACTERS));
    } else if (type === 'test:complete' && isFile(data)) {
      const verdict = data.details.error ? 'FAILED' : 'ok';
      yield `${++finished}/${process.env.RPCNET_TEST_FILES} ${verdict} ${nameOf(data.file)} (${seconds(data.details.duration_ms)} s)\n`;
    } else if (type === 'test:pass' && data.skip) {
      counts.skipped++;
      if (data.skip !== true) skipReasons.add(data.skip);
    } else if (type === 'test:pass' && data.details.type !== 'suite') {
      counts.passed++;
    } else if (type === 'test:fail' && !data.todo && data.details.error?.failureType !== 'subtestsFailed') {
      counts.failed++;
      failures.push(data);
      yield withSourcePositions(describeFailure(data, outputs));
    }
  }
  for (const { name, file = '' } of failures) yield `Failed: ${name} (${nameOf(file)})\n`;
  for (const reason of skipReasons) yield `Skipped: ${reason}\n`;
  yield `\n${counts.passed} passed, ${counts.failed} failed, ${counts.skipped} skipped in ${seconds(performance.now() - startedAt)} s\n`;
}

/** Whether an event is that of a whole test file. */
function isFile({ nesting, name, file }) {
  return nesting === 0 && file !== undefined && basename(name) === basename(file);
}

/** Most tests run through a temporary file that is named after their folder. */
function nameOf(file) {
  return file.endsWith('.mjs')
    ? basename(file, '.mjs').replaceAll('+', '/')
    : relative('test', file).replace(/\.test\.ts$/, '');
}

function describeFailure({ name, file = '', details: { error } }, outputs) {
  const cause =
    error?.failureType === 'testCodeFailure' || error?.failureType === 'hookFailed' ? (error.cause ?? error) : error;
  const importsFile = (other) =>
    other.endsWith('.mjs') && readFileSync(other, 'utf8').includes(pathToFileURL(file).href);
  const entry = outputs.has(file) ? file : [...outputs.keys()].find(importsFile);
  const output = entry === undefined ? '' : `Its process last printed:\n${outputs.get(entry)}\n`;
  outputs.delete(entry);
  return `\nFAILED ${name} (${nameOf(file)})\n${inspect(cause, { depth: 4 })}\n${output}`;
}

function seconds(ms) {
  return (ms / 1_000).toFixed(1);
}
