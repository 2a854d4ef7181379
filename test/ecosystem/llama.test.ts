// Two real llama.cpp servers behind `rpcnet expose` and `rpcnet gateway --resume`, called with the official OpenAI client.
import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { createRequire } from 'node:module';
import { type AddressInfo, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { REPOSITORY } from '../unit/docs/markdown.ts';
import { shell, TOOLS } from './shell.ts';

/** The part of the `openai` package that is used here. It is not installed when `npm test` checks types. */
interface OpenAiClient {
  readonly models: { list(): Promise<{ data: { id: string }[] }> };
  readonly completions: { create(request: object): Promise<{ choices: { text: string }[] }> };
  readonly chat: { readonly completions: { create<T>(request: object): Promise<T> } };
}

interface Usage {
  readonly prompt_tokens: number;
  readonly completion_tokens: number;
  readonly total_tokens: number;
  readonly prompt_tokens_details?: { cached_tokens: number };
}

interface Chunk {
  readonly id: string;
  readonly choices: { delta: { content?: string | null }; finish_reason: string | null }[];
  readonly usage?: Usage | null;
  /** Added by llama.cpp: the work of the one server that sent this chunk. */
  readonly timings?: { predicted_n: number };
}

interface LlamaServer {
  readonly port: number;
  process: ChildProcess;
}

const FOLDER = resolve(process.env.RPCNET_LLAMA ?? '');
const LLAMA_SERVER = join(FOLDER, 'bin/llama-server');
const MODEL_FILE = join(FOLDER, 'model.gguf');
const RPCNET = join(REPOSITORY, 'dist/cli/rpcnet.js');
const MAX_TOKENS = 40;
/** Each token of this answer is at least 1.5 times as likely as the next best, so rounding cannot change it. It has line breaks and digits. */
const CHAT = {
  model: 'smol',
  messages: [{ role: 'user', content: 'List the twelve months of the year in order, numbered.' }],
  temperature: 0,
  max_tokens: MAX_TOKENS,
};

const isInstalled = existsSync(LLAMA_SERVER) && existsSync(MODEL_FILE);
const skip = !isInstalled && 'RPCNET_LLAMA names no folder with llama.cpp and its model: see scripts/llama/install.sh';
const children: ChildProcess[] = [];
const servers: LlamaServer[] = [];
let project: string;
let log = '';
let client: OpenAiClient;

describe('two llama.cpp servers behind a gateway', { skip }, () => {
  /** What a server returns when it is called directly. */
  let expected: ReturnType<typeof summarize>;

  before(async () => {
    project = mkdtempSync(join(tmpdir(), 'rpcnet-llama-'));
    shell(`node "${RPCNET}" certs`, project);
    start(process.execPath, [RPCNET, 'gateway', '--listen', '127.0.0.1:0', '--http', '127.0.0.1:0', '--resume']);
    const url = await until('the URL of the gateway', () => /http:\/\/\S+\/v1/.exec(log)?.[0]);
    const seed = await until('the seed address', () => /--seed ([\d.]+:\d+)/.exec(log)?.[1]);
    client = createClient(url);
    for (let count = 0; count < 2; count++) {
      const port = await freePort();
      const server = { port, process: startLlama(port) };
      servers.push(server);
      start(process.execPath, [RPCNET, 'expose', `http://127.0.0.1:${port}`, '--seed', seed]);
      await untilHealthy(server);
    }
    expected = summarize(await streamChat(createClient(`http://127.0.0.1:${servers[0]?.port}/v1`)));
    assert.match(expected.text, /2\. February\n/);
    await until('a model at the gateway', async () => (await client.models.list()).data.length > 0);
  });

  after(() => {
    for (const child of children) child.kill('SIGKILL');
    rmSync(project, { recursive: true });
  });

  it('list their model once', async () => {
    const { data } = await client.models.list();
    assert.deepEqual(
      data.map(({ id }) => id),
      ['smol'],
    );
  });

  it('answer a chat', async () => {
    const { choices, usage } = await client.chat.completions.create<{ choices: { message: { content: string } }[]; usage: Usage }>(CHAT);
    assert.equal(choices[0]?.message.content, expected.text);
    assert.deepEqual([countsOf(usage)], expected.usages);
  });

  it('stream a chat', async () => {
    assert.deepEqual(summarize(await streamChat(client)), expected);
  });

  it('complete a text', async () => {
    const { choices } = await client.completions.create({ model: 'smol', prompt: '1, 2, 3, 4,', temperature: 0, max_tokens: 3 });
    assert.equal(choices[0]?.text, ' 5,');
  });

  it('refuse an unknown model, and a prompt that is too long, with errors that the client understands', async () => {
    await assert.rejects(client.chat.completions.create({ ...CHAT, model: 'large' }), { status: 404, message: /smol/ });
    const messages = [{ role: 'user', content: 'word '.repeat(2_000) }];
    await assert.rejects(client.chat.completions.create({ ...CHAT, messages }), { status: 400, message: /context size/ });
  });

  it('stop generating when the client leaves', async () => {
    // Without an end of its own, this answer would take minutes.
    const request = { ...CHAT, stream: true, max_tokens: 100_000, ignore_eos: true };
    for await (const _ of await client.chat.completions.create<AsyncIterable<Chunk>>(request)) {
      assert.ok(await findBusyServer());
      break;
    }
    await until('idle servers', async () => (await findBusyServer()) === undefined);
  });

  for (let tokens = 2; tokens <= 20; tokens += 2) {
    it(`finish a greedy stream with the same text and usage when its server is killed after token ${tokens}`, async () => {
      let killed: LlamaServer | undefined;
      const chunks = await streamChat(client, async (count) => {
        if (count !== tokens) return;
        killed = await findBusyServer();
        killed?.process.kill('SIGKILL');
      });
      assert.ok(killed, 'no server was generating');
      killed.process = startLlama(killed.port);
      await untilHealthy(killed);
      assert.deepEqual(summarize(chunks), expected);
      const { usage, timings } = chunks.at(-1) as Chunk;
      assert.ok(usage?.prompt_tokens_details && usage.prompt_tokens_details.cached_tokens <= usage.prompt_tokens, JSON.stringify(usage));
      const byLastServer = timings?.predicted_n;
      assert.ok(byLastServer !== undefined && byLastServer < MAX_TOKENS, `the last server generated ${byLastServer} tokens`);
    });
  }
});

function createClient(baseURL: string): OpenAiClient {
  const { OpenAI } = createRequire(`${TOOLS}/`)('openai') as { OpenAI: new (options: object) => OpenAiClient };
  // The client's own retries would hide failures.
  return new OpenAI({ baseURL, apiKey: 'unused', maxRetries: 0 });
}

async function streamChat({ chat }: OpenAiClient, onToken?: (count: number) => Promise<void>): Promise<Chunk[]> {
  const request = { ...CHAT, stream: true, stream_options: { include_usage: true } };
  const chunks: Chunk[] = [];
  let count = 0;
  for await (const chunk of await chat.completions.create<AsyncIterable<Chunk>>(request)) {
    chunks.push(chunk);
    if (chunk.choices[0]?.delta.content) await onToken?.(++count);
  }
  return chunks;
}

function summarize(chunks: readonly Chunk[]): { text: string; ids: number; finishReasons: string[]; usages: Usage[] } {
  return {
    text: chunks.map(({ choices }) => choices[0]?.delta.content ?? '').join(''),
    ids: new Set(chunks.map(({ id }) => id)).size,
    finishReasons: chunks.flatMap(({ choices }) => choices[0]?.finish_reason ?? []),
    usages: chunks.flatMap(({ usage }) => (usage ? countsOf(usage) : [])),
  };
}

/** Leaves out the number of cached tokens, which depends on earlier requests. */
function countsOf({ prompt_tokens, completion_tokens, total_tokens }: Usage): Usage {
  return { prompt_tokens, completion_tokens, total_tokens };
}

function startLlama(port: number): ChildProcess {
  const options = '--alias smol --host 127.0.0.1 --offline --no-ui --threads 1 --poll 0 --ctx-size 2048 --parallel 2 --context-shift';
  return start(LLAMA_SERVER, ['--model', MODEL_FILE, '--port', String(port), ...options.split(' ')]);
}

async function untilHealthy({ port }: LlamaServer): Promise<void> {
  await until(`a healthy server on port ${port}`, () =>
    fetch(`http://127.0.0.1:${port}/health`).then(
      ({ ok }) => ok,
      () => false,
    ),
  );
}

async function findBusyServer(): Promise<LlamaServer | undefined> {
  for (const server of servers) {
    const slots = (await (await fetch(`http://127.0.0.1:${server.port}/slots`)).json()) as { is_processing: boolean }[];
    if (slots.some((slot) => slot.is_processing)) return server;
  }
  return undefined;
}

function start(command: string, args: readonly string[]): ChildProcess {
  const child = spawn(command, args, { cwd: project, stdio: ['ignore', 'pipe', 'pipe'] });
  for (const output of [child.stdout, child.stderr]) output.on('data', (bytes) => (log += bytes));
  children.push(child);
  return child;
}

async function until<T>(what: string, find: () => Promise<T | false | undefined> | T | undefined): Promise<T> {
  for (const endMs = performance.now() + 30_000; performance.now() < endMs; await sleep(50)) {
    const found = await find();
    if (found) return found;
  }
  throw new Error(`Waited 30 s for ${what}. The processes last printed:\n${log.slice(-4_000)}`);
}

async function freePort(): Promise<number> {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  await once(server.close(), 'close');
  return port;
}
