import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Tutorial } from './tutorial.ts';

test('the inference gateway streams an answer on when its worker is killed, and ends it when the browser leaves', async () => {
  const tutorial = await Tutorial.create();
  try {
    const program = tutorial.start('../inference-gateway/gateway.ts', { PORT: '0' });
    const [, url = ''] = await program.waitForLine(/^Open (\S+)$/);
    assert.match(await (await fetch(url)).text(), /^<!doctype html>/);
    const left = new AbortController();
    const response = await fetch(`${url}/inference/generate`, {
      method: 'POST',
      headers: { 'content-type': 'application/json', 'x-user': 'ada' },
      body: JSON.stringify({ prompt: 'Hi' }),
      signal: left.signal,
    });
    const workers = new Set<string>();
    let expected = 1;
    for await (const token of tokensOf(response)) {
      assert.equal(token.sequence, expected++);
      if (token.sequence === 3) await fetch(`${url}/kill/${token.worker}`, { method: 'POST' });
      workers.add(token.worker);
      if (workers.size === 2) break;
    }
    left.abort();
    await program.waitForLine(new RegExp(`^${[...workers][1]}: tokens \\d+ to \\d+, then the client left$`));
  } finally {
    await tutorial.close();
  }
});

async function* tokensOf(response: Response): AsyncGenerator<{ readonly sequence: number; readonly worker: string }> {
  let text = '';
  for await (const chunk of response.body?.pipeThrough(new TextDecoderStream()) ?? []) {
    const events = (text + chunk).split('\n\n');
    text = events.pop() ?? '';
    for (const event of events) yield JSON.parse(event.replace('data: ', ''));
  }
}
