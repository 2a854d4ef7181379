// Needs its own process: it measures the heap.
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { EventTemplate } from '../../../../src/gateways/models/dialects/event-template.ts';
import { garbageCollector } from '../../../support/collect-garbage.ts';

describe('the template of an event', () => {
  it('does not keep the text of the whole read in memory', () => {
    const event = JSON.stringify({ id: 'chatcmpl-0123456789', content: 'Hi', finish_reason: null });
    const collectGarbage = garbageCollector();
    collectGarbage();
    const heapBytes = process.memoryUsage().heapUsed;
    const templates = Array.from({ length: 200 }, () => {
      const readText = Buffer.alloc(65_536, event).toString();
      return EventTemplate.from(readText.slice(0, event.length), 'Hi', (text) => JSON.parse(text).content);
    });
    collectGarbage();
    const bytesPerTemplate = (process.memoryUsage().heapUsed - heapBytes) / templates.length;
    assert.ok(bytesPerTemplate < 16_384, `${bytesPerTemplate} bytes for each template`);
    assert.ok(templates.every((template) => template.match(event) === 'Hi'));
  });

  for (const content of ['twelve chars', 'thirteen char', '😀'.repeat(6), '😀'.repeat(7), 'a "quoted" word'])
    it(`returns content that does not keep its read in memory (${content})`, () => {
      const template = EventTemplate.from('{"content":"Hi"}', 'Hi', (text) => JSON.parse(text).content);
      const event = JSON.stringify({ content });
      const collectGarbage = garbageCollector();
      collectGarbage();
      const heapBytes = process.memoryUsage().heapUsed;
      const contents = Array.from({ length: 200 }, () =>
        template.match(Buffer.alloc(65_536, event).toString().slice(0, event.length)),
      );
      collectGarbage();
      const bytesPerContent = (process.memoryUsage().heapUsed - heapBytes) / contents.length;
      assert.ok(bytesPerContent < 16_384, `${bytesPerContent} bytes for each content`);
      assert.deepEqual(new Set(contents), new Set([content]));
    });
});
