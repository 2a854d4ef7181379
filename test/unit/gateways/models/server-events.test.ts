// Needs its own process: it measures the heap.
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { EventSplitter } from '../../../../src/gateways/models/responses/server-events.ts';
import { garbageCollector } from '../../../support/collect-garbage.ts';

describe('the splitter of server-sent events', () => {
  it('keeps only the unfinished event of a read in memory', () => {
    const bytes = Buffer.from(`data: ${'x'.repeat(65_536)}\n\ndata: an unfinished event`);
    const collectGarbage = garbageCollector();
    collectGarbage();
    const heapBytes = process.memoryUsage().heapUsed;
    const splitters = Array.from({ length: 200 }, () => new EventSplitter());
    for (const splitter of splitters) splitter.split(bytes);
    collectGarbage();
    const bytesPerSplitter = (process.memoryUsage().heapUsed - heapBytes) / splitters.length;
    assert.ok(bytesPerSplitter < 16_384, `${bytesPerSplitter} bytes for each splitter`);
    assert.ok(splitters.every(({ unfinished }) => unfinished === 'data: an unfinished event'));
  });

  it('returns the same events wherever a read ends', () => {
    const events = ['data: ä\n\n', '\ufeffdata: 😀\ndata: 語\r\n\r\n', 'data: 1\n\n'];
    const bytes = Buffer.from(events.join(''));
    for (let cut = 0; cut <= bytes.length; cut++) {
      const splitter = new EventSplitter();
      assert.deepEqual([...splitter.split(bytes.subarray(0, cut)), ...splitter.split(bytes.subarray(cut))], events);
    }
  });

  it('does not copy an endless event again for each of its lines', (t) => {
    const splitter = new EventSplitter();
    const line = Buffer.from('data: more\n');
    const copy = t.mock.method(Buffer, 'from');
    for (let left = 100; left > 0; left--) splitter.split(line);
    assert.deepEqual([copy.mock.callCount(), splitter.unfinished.length], [0, 100 * line.length]);
  });
});
