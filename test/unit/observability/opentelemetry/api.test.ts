import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { apiVersionConflict } from '../../../../src/observability/opentelemetry/api.ts';
import { REPOSITORY } from '../../docs/markdown.ts';

const REGISTERED = Symbol.for('opentelemetry.js.api.1');

describe('the API of OpenTelemetry', () => {
  it('is reported when the SDK uses an older copy of it', () => {
    const shared = globalThis as unknown as Record<symbol, unknown>;
    const before = shared[REGISTERED];
    try {
      shared[REGISTERED] = { version: '1.3.0', trace: {} };
      assert.match(
        apiVersionConflict() ?? '',
        /^calls are not traced: the OpenTelemetry SDK uses @opentelemetry\/api 1\.3\.0, but .*npm ls/u,
      );
    } finally {
      shared[REGISTERED] = before;
    }
    assert.equal(apiVersionConflict(), undefined);
  });

  it('is named where it is missing', () => {
    // Seen through the link, the sources are in a folder without node_modules.
    const folder = mkdtempSync(join(tmpdir(), 'rpcnet-no-api-'));
    symlinkSync(join(REPOSITORY, 'dist'), join(folder, 'dist'));
    const { stderr } = spawnSync(
      process.execPath,
      ['--preserve-symlinks', '--preserve-symlinks-main', join(folder, 'dist/opentelemetry.js')],
      {
        encoding: 'utf8',
      },
    );
    rmSync(folder, { recursive: true });
    assert.match(stderr, /Cannot find package '@opentelemetry\/api'/u);
  });
});
