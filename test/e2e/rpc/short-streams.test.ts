import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { createDevelopmentCertificates } from '../../../src/index.ts';
import { startScenario } from '../../support/child-scenario.ts';

describe('a short stream', () => {
  for (const through of ['a client', 'a pool'])
    it(`through ${through} leaves nothing for a full garbage collection`, async () => {
      const { ca, node } = await createDevelopmentCertificates();
      const child = startScenario('short-streams-process.ts', {
        identity: { cert: node.cert, key: node.key, ca: ca.cert },
        through,
      });
      const bytes = (await child.nextMessage(180_000).finally(() => child.process.kill())) as number;
      // All objects of a stream take several kilobytes. Those of the streams in flight at a minor collection move to the old generation.
      assert.ok(bytes <= 200, `${bytes} bytes of each stream have moved to the old generation`);
    });
});
