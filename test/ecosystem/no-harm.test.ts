// Compares the gateway with no gateway: real llama.cpp servers with two slots, six users, and a client without retries.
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
  [
    '/v1/responses',
    { input: 'Name a month.', max_output_tokens: 4, stream: true },
    /event: response\.(?:completed|incomplete)\n.*\n\n$/,
  ],
  ['/v1/chat/completions', { messages: 'no list' }, /"error":.*\}$/],
  ['/completion', { prompt: '1, 2,', n_predict: 4, stream: true }, /"stop":true.*\n\n$/],
  ['/v1/messages', { messages }, /"stop_reason":"\w+".*\}$/s],
];

/** Requests with so many words: they fit both contexts, only the longer one, or neither. */
const SIZED = [3, 300, 1_500].flatMap((words) =>
  KINDS.map(([path, body, whole]): (typeof KINDS)[number] => {
    const longer = JSON.stringify(body).replace(/Name a month\.|1, 2,/, (prompt) => 'word '.repeat(words) + prompt);
    return [path, JSON.parse(longer), whole];
  }),
);

/** Returns the status of each request. Each has its own connection, so that the client itself meets no closed one. */
async function sendAll(origin: string, kinds = KINDS, count = REQUESTS) {
  const statuses: unknown[] = [];
  let sent = 0;
  async function user() {
    for (let index = sent++; index < count; index = sent++) {
      const [path, body, whole] = kinds[index % kinds.length] as (typeof KINDS)[number];
      const options = { method: 'POST', agent: false, headers: { 'content-type': 'application/json' } };
      const asking = request(origin + path, options).end(
        JSON.stringify({ model: 'smol', temperature: 0, max_tokens: 4, ...body }),
      );
      const [response] = (await once(asking, 'response')) as [IncomingMessage];
      assert.match(await text(response), response.statusCode === 400 ? /"error":.*\}$/ : whole);
      statuses[index] = response.statusCode;
    }
  }
  await Promise.all(Array.from({ length: USERS }, user));
  return statuses;
}

async function startGateway(llama: LlamaServers, servers: string[], way: string) {
  const project = generatorProject({});
  shell(`${RPCNET} certs`, project);
  const flags = way === '--server' ? servers.map((server) => `--server ${server}`).join(' ') : '--listen 127.0.0.1:0';
  const gateway = llama.run(`exec ${RPCNET} gateway --http 127.0.0.1:0 ${flags}`, project);
  const origin = await llama.until('the URL of the gateway', () => /(http:\/\/\S+)\/v1/.exec(gateway.stdout)?.[1]);
  for (const server of way === '--server' ? [] : servers)
    llama.run(`exec ${RPCNET} expose ${server} ${/--seed \S+/.exec(gateway.stdout)?.[0]}`, project);
  await llama.until(
    'ready servers',
    () => gateway.printed.match(/a server is ready/g)?.length === servers.length || undefined,
  );
  return { gateway, origin };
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
      const { gateway, origin } = await startGateway(llama, [server], way);
      assert.deepEqual(await sendAll(origin), direct);
      const moves = () => gateway.printed.match(/moves=\d+/g) ?? [];
      await llama.until('a log line for each request', () => moves().length === REQUESTS || undefined);
      assert.deepEqual(new Set(moves()), new Set(['moves=0']));
      assert.doesNotMatch(gateway.printed.split('a server is ready')[1] ?? '', / warn /);
    });
});

describe('two llama.cpp with contexts of 256 and 1,024 tokens', NEEDS_LLAMA, () => {
  const llama = new LlamaServers();
  let servers: string[];
  let either: unknown[];

  before(async () => {
    await llama.start(1, '--ctx-size 512');
    servers = await llama.start(1);
    const [short = [], long = []] = await Promise.all(servers.map((server) => sendAll(server, SIZED, SIZED.length)));
    assert.notDeepEqual(short, long);
    either = short.map((status, index) => (status === 200 ? status : long[index]));
    assert.deepEqual(new Set(either), new Set([200, 400]));
  });

  after(() => llama.close());

  for (const way of ['--server', 'sidecars'])
    it(`serve every request through ${way} that either would serve, and neither is blamed`, async () => {
      const { gateway, origin } = await startGateway(llama, servers, way);
      assert.deepEqual(await sendAll(origin, SIZED, SIZED.length), either);
      await llama.until(
        'a log line for each request',
        () => gateway.printed.match(/moves=0/g)?.length === SIZED.length || undefined,
      );
      assert.match(gateway.printed, /status=200 .* refusals=1/);
      assert.doesNotMatch(gateway.printed.split('a server is ready').at(-1) ?? '', / warn /);
    });
});
