import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Cache, Mesh } from '../../../support/mesh.ts';

describe('options that a program changes for its next call', () => {
  for (const resume of [undefined, (count: number) => count])
    it(`leave a stream ${resume ? 'with' : 'without'} resume as it was called, although it starts when it is read`, async () => {
      const mesh = await Mesh.start('ab');
      const cache = Cache.client((await mesh.node('caller')).workers.channel());
      const options = { nodeId: '', ...(resume && { resume }) };
      const streams = ['a', 'b'].map((nodeId) => cache.watch(1, Object.assign(options, { nodeId })));
      const firsts = await mesh.network.run(Promise.all(streams.map((stream) => stream.next())));
      assert.deepEqual(
        firsts.map(({ value }) => value),
        ['a', 'b'],
      );
    });
});
