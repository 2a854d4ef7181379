import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import type { ServerResponse } from 'node:http';
import { describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { gzipSync } from 'node:zlib';
import { errorOf, ModelPool, NO_WAIT, SERVER_KINDS, until } from '../../integration/models/pool.ts';
import {
  type AnyJson,
  type MockModelServer,
  PROMPT_TOKENS,
  readEvents,
  TOKENS,
} from '../../support/mock-model-server.ts';

const ANSWER = TOKENS.join('');
const STREAM = { stream: true, stream_options: { include_usage: true } };
const data = (value: object) => `data: ${JSON.stringify(value)}\n\n`;
const ownError = (code: number) => ({ error: { message: 'its own words', type: 'own', code } });
const status =
  (code: number, headers = {}) =>
  (response: ServerResponse) =>
    response.writeHead(code, headers).end(JSON.stringify(ownError(code)));
const runsOf = (servers: readonly MockModelServer[]) => servers.map(({ requests }) => requests.splice(0).length).sort();
const times = <T>(count: number, make: (index: number) => Promise<T>) =>
  Promise.all(Array.from({ length: count }, (_, i) => make(i)));

/** The rows of "When a server dies" in docs/reference/llm-failures.md: what a server does in a stream, or in place of a response. */
const FORMS: Record<
  string,
  { inStream?: (response: ServerResponse) => unknown; instead?: (response: ServerResponse) => unknown }
> = {
  'breaks the connection': { inStream: (response) => response.destroy(), instead: (response) => response.destroy() },
  'responds with 500 or more': { instead: status(500) },
  'responds with 429': { instead: status(429) },
  'sends a 429 or 5xx as an error event': {
    inStream: (response) => response.end(`${data(ownError(503))}data: [DONE]\n\n`),
  },
  '[aborts the answer](#aborted-answers)': {
    inStream: (response) =>
      response.end(`${data({ choices: [{ delta: {}, finish_reason: 'abort' }] })}data: [DONE]\n\n`),
    instead: (response) =>
      response.end(JSON.stringify({ choices: [{ message: { content: 'Once' }, finish_reason: 'abort' }] })),
  },
  'ends a stream early': { inStream: (response) => response.end() },
  'sends only pings for `--stall` seconds': {
    async inStream(response) {
      for (; !response.destroyed; await sleep(100)) response.write(':\n\n');
    },
  },
};

/** The first of the servers that gets a request does this from then on. */
function sicken(
  servers: readonly MockModelServer[],
  fault: (server: MockModelServer) => Partial<MockModelServer>,
): void {
  for (const server of servers)
    Object.assign(server, { override: undefined, onEvent: undefined, onRequest: () => begin(server) });
  function begin(first: MockModelServer): void {
    for (const server of servers) server.onRequest = undefined;
    Object.assign(first, fault(first));
  }
}

describe('the rules for sick servers', () => {
  it('has a test for each row of the manual', () => {
    const [, table = ''] =
      /## When a server dies.*?\n\n(\|.*?)\n\n/s.exec(readFileSync('docs/reference/llm-failures.md', 'utf8')) ?? [];
    const rows = table.split('\n').map((row) => row.split('|')[1]?.trim());
    assert.deepEqual(rows.slice(2), [...Object.keys(FORMS), 'responds with another 4xx']);
  });

  it('lets three run a request that ends servers together with their sidecars', async (t) => {
    const pool = new ModelPool(t);
    await pool.gateway();
    const servers = await times(5, (i) => pool.server(`s${i}`));
    for (const server of servers) server.override = () => server.node.close({ graceMs: 0 }).then(() => server.kill());
    assert.equal((await pool.chat()).headers.get('x-should-retry'), 'false');
    assert.deepEqual(runsOf(servers), [0, 0, 1, 1, 1]);
  });
});

for (const kind of SERVER_KINDS)
  describe(`a gateway with a sick ${kind} server`, { concurrency: 3 }, () => {
    for (const resume of [true, false])
      it(`moves a request after each form of failure, ${resume ? 'with' : 'without'} resume`, async (t) => {
        const pool = new ModelPool(t, kind);
        await pool.gateway({ resume, stallMs: 2_000, workers: { ejectWorkers: false } });
        const servers = [await pool.server('a'), await pool.server('b')];
        for (const [form, { inStream, instead }] of Object.entries(FORMS)) {
          for (const at of inStream ? [1, 4] : []) {
            sicken(servers, () => ({ onEvent: (index, response) => index === at && inStream?.(response) }));
            const { text, isDone, error, chunks } = readEvents(await (await pool.chat(STREAM)).text());
            const isMoved = at === 1 || resume;
            const expected = isMoved
              ? [ANSWER, true, false, [1, 1]]
              : [TOKENS.slice(0, 3).join(''), false, true, [0, 1]];
            assert.deepEqual([text, isDone, error !== undefined, runsOf(servers)], expected, `${form} at event ${at}`);
            assert.equal(chunks.filter(({ choices }) => choices?.[0]?.delta.role).length, 1);
          }
          for (const request of instead ? [{}, STREAM] : []) {
            sicken(servers, () => ({ override: instead }));
            const response = await pool.chat(request);
            assert.deepEqual(
              [response.status, /and the end|" end"/.test(await response.text()), runsOf(servers)],
              [200, true, [1, 1]],
              form,
            );
          }
        }
        sicken(servers, () => ({ override: status(400) }));
        assert.deepEqual([(await pool.chat()).status, runsOf(servers)], [200, [1, 1]]);
        for (const server of servers) Object.assign(server, { onRequest: undefined, override: status(400) });
        assert.deepEqual([await errorOf(pool.chat()), runsOf(servers)], ['400 own 400: its own words', [1, 1]]);
      });

    it("lets three servers run a request, and then gives the last one's answer", async (t) => {
      const pool = new ModelPool(t, kind);
      await pool.gateway({ workers: { ejectWorkers: false } });
      const servers = await times(4, (i) => pool.server(`s${i}`));
      for (const [override, expected, advice] of [
        [status(500), '500 own 500: its own words', 'false'],
        [status(429, { 'retry-after': '7' }), '429 own 429: its own words', null],
        [
          (response) => response.writeHead(200, { 'content-type': 'text/event-stream' }).end(data(ownError(503))),
          '503 own 503: its own words',
          null,
        ],
        [
          (response) => response.destroy(),
          '502 server_error bad_gateway: The model server broke off (ECONNRESET)',
          'false',
        ],
      ] as [(response: ServerResponse) => unknown, string, string | null][]) {
        for (const server of servers) server.override = override;
        const response = await pool.chat(STREAM);
        assert.deepEqual(
          [await errorOf(response), response.headers.get('x-should-retry'), runsOf(servers)],
          [expected, advice, [0, 1, 1, 1]],
        );
      }
    });

    it('waits for a busy server rather than go back to the one that failed, and avoids one that keeps failing', async (t) => {
      const pool = new ModelPool(t, kind);
      const { node } = await pool.gateway({ workers: { waitForWorkerMs: 0 } });
      const [bad, good] = [await pool.server('bad', { capacity: 20 }), await pool.server('good', { capacity: 1 })];
      bad.override = status(500);
      const statuses = await times(
        12,
        async (i) => (await pool.chat({ messages: [{ role: 'user', content: `${i}` }] })).status,
      );
      assert.deepEqual([new Set(statuses), good.requests.length], [new Set([200]), 12]);
      assert.equal(new Set(bad.requests.map(({ json }) => json.messages[0].content)).size, bad.requests.length);
      await until(async () => {
        await times(4, (i) => pool.chat({ messages: [{ role: 'user', content: `${Math.random()} ${i}` }] }));
        return node.workers.stats().ejectedWorkers.length === 1;
      });
    });

    it('repeats a GET of another path, but never a POST that a server has answered', async (t) => {
      const pool = new ModelPool(t, kind);
      const { url } = await pool.gateway();
      const servers = await times(2, (i) => pool.server(`s${i}`, { paths: ['/predict'], health: '/health' }));
      const override = (response: ServerResponse) => response.writeHead(503).end('Prediction failed');
      sicken(servers, () => ({ override }));
      const posted = await pool.post('/predict', 1);
      assert.deepEqual(
        [posted.status, await posted.text(), posted.headers.get('x-should-retry'), runsOf(servers)],
        [503, 'Prediction failed', 'false', [0, 1]],
      );
      sicken(servers, () => ({ override }));
      assert.deepEqual([(await fetch(new URL('/predict', url))).status, runsOf(servers)], [200, [1, 1]]);
    });

    it('leaves a frozen server alone while another one is there', async (t) => {
      const pool = new ModelPool(t, kind);
      await pool.gateway();
      const [frozen] = [await pool.server('frozen'), await pool.server('well')];
      frozen.isFrozen = true;
      await until(() =>
        pool.log.some((line) => line.startsWith('a server is not responding') && line.includes(`:${frozen.port}`)),
      );
      const statuses = await times(
        8,
        async (i) => (await pool.chat({ messages: [{ role: 'user', content: `${i}` }] })).status,
      );
      assert.deepEqual([new Set(statuses), frozen.requests.length], [new Set([200]), 0]);
    });

    it('sends comments while it holds a tool call back', async (t) => {
      const pool = new ModelPool(t, kind);
      await pool.gateway({ resume: true });
      let finish = () => undefined as unknown;
      (await pool.server('a')).override = (response) => {
        response
          .writeHead(200, { 'content-type': 'text/event-stream' })
          .write(data({ choices: [{ delta: { tool_calls: [{ index: 0 }] } }] }));
        finish = () =>
          response.end(`${data({ choices: [{ delta: {}, finish_reason: 'tool_calls' }] })}data: [DONE]\n\n`);
      };
      let text = '';
      for await (const bytes of (await pool.chat({ stream: true })).body as AsyncIterable<Uint8Array>) {
        text += Buffer.from(bytes);
        if (text === ': waiting\n\n: waiting\n\n') finish();
      }
      assert.match(text, /^(: waiting\n\n)+data: .*"tool_calls":.*\[DONE\]\n\n$/s);
    });

    it('takes gzip, refuses deep nesting, and lets a chat pass large bodies', async (t) => {
      const pool = new ModelPool(t, kind);
      await pool.gateway({ server: { ...pool.options.server, tuning: { maxBufferedBytes: 67_108_864 } } });
      const server = await pool.server('a', { capacity: 10 });
      const zipped = await pool.chat(
        {},
        { body: gzipSync('{"model":"smol","seed":1}'), headers: { 'content-encoding': 'gzip' } },
      );
      assert.deepEqual([zipped.status, server.requests.pop()?.json], [200, { model: 'smol', seed: 1 }]);
      assert.match(await errorOf(pool.chat({}, { headers: { 'content-encoding': 'br' } })), /^415/);
      assert.match(
        await errorOf(
          pool.post('/v1/chat/completions', `{"model":"smol","a":${'['.repeat(10_000)}${']'.repeat(10_000)}}`),
        ),
        /^400 .*nested/,
      );
      server.override = (response, json) => json.image ?? response.end('{}');
      for (let i = 0; i < 3; i++) pool.chat({ image: 'x'.repeat(17_000_000) }).catch(() => undefined);
      await until(() => server.requests.length === 2);
      assert.equal((await pool.chat({ text: 'x'.repeat(300_000) })).status, 200);
      assert.equal(server.requests.length, 3);
    });

    it('tells the operator of each request, each move and each server', async (t) => {
      const pool = new ModelPool(t, kind);
      const { node } = await pool.gateway({
        ...NO_WAIT,
        resume: true,
        apiKeys: ['secret-1', { key: 'secret-2', name: 'Ada' }],
        sharedCache: 'others',
      });
      const servers = [await pool.server('a'), await pool.server('b', {}, { details: { owned_by: 'library' } })];
      const linesOf = (message: string): AnyJson[] =>
        pool.log.filter((line) => line.startsWith(message)).map((line) => JSON.parse(line.slice(line.indexOf(' {'))));
      sicken(servers, () => ({ override: status(500) }));
      const response = await pool.chat(STREAM, { headers: { authorization: 'Bearer secret-2' } });
      await response.text();
      const id = response.headers.get('x-request-id');
      const [bad, good] = servers.toSorted((a) => (a.override ? -1 : 1)).map(({ port }) => `127.0.0.1:${port}`);
      await until(() => linesOf('request {').length === 1);
      const nodeOf = (address: unknown) => servers.find(({ port }) => address === `127.0.0.1:${port}`)?.name;
      const nodes = (fields: object) =>
        kind === 'exposed' && Object.fromEntries(Object.entries(fields).map(([name, at]) => [name, nodeOf(at)]));
      const { waitMs, firstTokenMs, totalMs, ...line } = linesOf('request {')[0];
      const tokens = { tokensIn: PROMPT_TOKENS, tokensOut: TOKENS.length };
      assert.deepEqual(line, {
        id,
        key: 'Ada',
        path: '/v1/chat/completions',
        model: 'smol',
        server: good,
        ...nodes({ node: good }),
        status: 200,
        ...tokens,
        moves: 1,
        reasons: 'server_error',
      });
      assert.ok(waitMs <= firstTokenMs && firstTokenMs <= totalMs);
      assert.deepEqual(linesOf('a request moves'), [
        {
          id,
          model: 'smol',
          from: bad,
          to: good,
          ...nodes({ fromNode: bad, toNode: good }),
          reason: 'The model server responded with 500',
        },
      ]);
      const { runs, tokens: byKey } = node.server.serviceMeters.of('model:smol').usage ?? assert.fail();
      assert.deepEqual(
        [runs.get(bad as string), byKey.get('Ada')],
        [new Map([['500', 1]]), { input: PROMPT_TOKENS, output: TOKENS.length }],
      );
      const refused = await pool.chat(
        { model: 'secret\nforged' },
        { headers: { authorization: 'Bearer secret-1', 'x-request-id': 'mine-1' } },
      );
      await until(() => linesOf('request {').length === 2);
      assert.deepEqual(
        [refused.headers.get('x-request-id'), linesOf('request {')[1].key, linesOf('request {')[1].status],
        ['mine-1', 'key-1', 404],
      );
      servers[0]?.kill();
      await until(() => linesOf('a server gets no requests').some(({ reason }) => /cannot be reached/.test(reason)));
      assert.deepEqual(linesOf('this server is not known to continue'), [
        { server: `127.0.0.1:${servers[1]?.port}`, ...(kind === 'exposed' && { node: 'b' }), models: 'smol' },
      ]);
      assert.doesNotMatch(pool.log.join('\n'), /secret|own words/);
    });
  });
