import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { Readable } from 'node:stream';
import { describe, it } from 'node:test';
import { crc32 } from 'node:zlib';
import { poolFetch } from '../../../src/models.ts';
import { errorOf, ModelPool, SERVER_KINDS } from '../../integration/models/pool.ts';
import { MockModelServer } from '../../support/mock-model-server.ts';

const REQUEST = { method: 'POST', body: '{"model":"smol","input":"a"}' };
const JSON_TYPE = { 'content-type': 'application/json' };

describe('large responses of model servers', () => {
  it('pass a gateway with a heap of 256 MB at 185 MB', { timeout: 180_000 }, async (t) => {
    const server = await new MockModelServer('a').start();
    t.after(() => server.kill());
    const code = `const { startGateway } = await import(${JSON.stringify(new URL('../../../src/models.ts', import.meta.url))});
      console.log((await startGateway(${JSON.stringify({ servers: [server.url], http: '127.0.0.1:0' })})).url);`;
    const flags = ['--max-old-space-size=256', '--import', 'tsx', '--input-type=module'];
    const gateway = spawn(process.execPath, [...flags, '-e', code], { stdio: ['ignore', 'pipe', 'ignore'] });
    t.after(() => gateway.kill('SIGKILL'));
    const url = String(await once(gateway.stdout, 'data'));
    for (const [path, start, unit, end] of [
      ['/v1/embeddings', '{"data":[{"embedding":[', '0.25,', '0]}]}'],
      ['/v1/images/generations', '{"data":[{"b64_json":"', 'abcde', '"}]}'],
      ['/v1/completions', '{"choices":[', '{},  ', '{}]}'],
    ] as const) {
      const parts = [start, ...Array<Buffer>(185).fill(Buffer.alloc(1e6, unit)), end];
      server.override = (response) => Readable.from(parts).pipe(response.writeHead(200, JSON_TYPE));
      const { status, body } = await fetch(new URL(path, url), REQUEST);
      assert.deepEqual([status, await checksumOf(body ?? [])], [200, await checksumOf(parts)], path);
    }
  });

  for (const kind of SERVER_KINDS)
    it(`arrive unchanged from ${kind} servers, and fail if they are cut`, { timeout: 60_000 }, async (t) => {
      const pool = new ModelPool(t, kind);
      const { node, url } = await pool.gateway({ workers: { ejectWorkers: false } });
      const server = await pool.server('a');
      const text = JSON.stringify({
        choices: Array.from({ length: 200_000 }, (_, index) => ({ index, tokens: [index] })),
      });
      server.override = (response) => response.end(text);
      for (const send of [fetch, poolFetch(node)])
        assert.ok((await (await send(`${url}/completions`, REQUEST)).text()) === text);
      server.override = (response) => response.end(text.slice(0, -2));
      assert.match(await errorOf(fetch(`${url}/completions`, REQUEST)), /^502 .*no JSON object/);
    });
});

async function checksumOf(parts: Iterable<string | Uint8Array> | AsyncIterable<Uint8Array>): Promise<number> {
  let sum = 0;
  for await (const part of parts) sum = crc32(part, sum);
  return sum;
}
