// Compares the gateway with no gateway: one real llama.cpp with two slots, six users, and a client without retries.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type IncomingMessage, request } from 'node:http';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { after, before, describe, it } from 'node:test';
import { generatorProject } from '../support/generator-project.ts';
import { REPOSITORY } from '../unit/docs/markdown.ts';
import { LlamaServers, NEEDS_LLAMA } from './llama-servers.ts';
import { shell } from './shell.ts';

const RPCNET = `node "${join(REPOSITORY, 'dist/cli/rpcnet.js')}"`;
const [USERS, REQUESTS] = [6, 100];
const messages = [{ role: 'user', content: 'Name a month.' }];
/** A path, a body, and how a whole response ends. */
const KINDS: [string, object, RegExp][] = [
  ['/v1/chat/completions', { messages, stream: true }, /"finish_reason":"\w+".*data: \[DONE\]\n\n$/s],
  ['/v1/chat/completions', { messages }, /"finish_reason":"\w+".*\}$/s],
  ['/v1/completions', { prompt: '1, 2,', stream: true }, /"finish_reason":"\w+".*data: \[DONE\]\n\n$/s],
  ['/v1/messages', { messages, stream: true }, /"message_stop"\}\n\n$/],
  ['/tokenize', { content: 'Hi' }, /^\{"tokens":\[\d+\]\}$/],
  ['/v1/responses', { input: 'Name a month.', max_output_tokens: 4, stream: true }, /event: response\.(?:completed|incomplete)\n.*\n\n$/],
  ['/v1/chat/completions', { messages: 'no list' }, /"error":.*\}$/],
  ['/completion', { prompt: '1, 2,', n_predict: 4, stream: true }, /"stop":true.*\n\n$/],
  ['/v1/messages', { messages }, /"stop_reason":"\w+".*\}$/s],
];

/** Returns the status of each request. Each has its own connection, so that the client itself meets no closed one. */
async function sendAll(origin: string) {
  const statuses: unknown[] = [];
  let sent = 0;
  async function user() {
    for (let index = sent++; index < REQUESTS; index = sent++) {
      const [path, body, whole] = KINDS[index % KINDS.length] as (typeof KINDS)[number];
      const options = { method: 'POST', agent: false, headers: { 'content-type': 'application/json' } };
      const asking = request(origin + path, options).end(JSON.stringify({ model: 'smol', temperature: 0, max_tokens: 4, ...body }));
      const [response] = (await once(asking, 'response')) as [IncomingMessage];
      assert.match(await text(response), whole);
      statuses[index] = response.statusCode;
    }
  }
  await Promise.all(Array.from({ length: USERS }, user));
  return statuses;
}

describe('a healthy, busy llama.cpp', NEEDS_LLAMA, () => {
  const llama = new LlamaServers();
  let server = '';
  let direct: unknown[];

  before(async () => {
    [server = ''] = await llama.start(1);
    direct = await sendAll(server);
    assert.deepEqual(new Set(direct), new Set([200, 400]));
  });

  after(() => llama.close());

  for (const way of ['--server', 'a sidecar'])
    it(`answers through ${way} as it does directly, and no request moves`, async () => {
      const project = generatorProject({});
      shell(`${RPCNET} certs`, project);
      const flags = way === '--server' ? `--server ${server}` : '--listen 127.0.0.1:0';
      const gateway = llama.run(`exec ${RPCNET} gateway --http 127.0.0.1:0 ${flags}`, project);
      const origin = await llama.until('the URL of the gateway', () => /(http:\/\/\S+)\/v1/.exec(gateway.stdout)?.[1]);
      if (way !== '--server') llama.run(`exec ${RPCNET} expose ${server} ${/--seed \S+/.exec(gateway.stdout)?.[0]}`, project);
      await llama.until('a ready server', () => gateway.printed.includes('a server is ready') || undefined);
      assert.deepEqual(await sendAll(origin), direct);
      const moves = () => gateway.printed.match(/moves=\d+/g) ?? [];
      await llama.until('a log line for each request', () => moves().length === REQUESTS || undefined);
      assert.deepEqual(new Set(moves()), new Set(['moves=0']));
      assert.doesNotMatch(gateway.printed.split('a server is ready')[1] ?? '', / warn /);
    });
});
