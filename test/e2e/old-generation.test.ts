import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { createDevelopmentCertificates } from '../../src/index.ts';
import { startScenario } from '../support/child-scenario.ts';

describe('a call of the built package', () => {
  it("leaves nothing for a full garbage collection after a wait in a pool's queue", async () => {
    const { ca, node } = await createDevelopmentCertificates();
    const child = startScenario('queued-calls-process.ts', { cert: node.cert, key: node.key, ca: ca.cert });
    const bytes = await child.nextMessage(180_000).finally(() => child.process.kill());
    // All objects of a waiting call take over a kilobyte. Those of the calls that wait during a minor collection move to the old generation.
    assert.ok(bytes <= 300, `${bytes} bytes of each call have moved to the old generation`);
  });
});
