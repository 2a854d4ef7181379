// Two real llama.cpp servers behind `rpcnet expose` and `rpcnet gateway --resume`, called with the official OpenAI client.
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { generatorProject } from '../support/generator-project.ts';
import { REPOSITORY } from '../unit/docs/markdown.ts';
import { LlamaServers, NEEDS_LLAMA } from './llama-servers.ts';
import {
  CHAT,
  type Chunk,
  countsOf,
  createClient,
  MAX_TOKENS,
  type OpenAiClient,
  streamChat,
  summarize,
  type Usage,
} from './openai-chat.ts';
import { shell } from './shell.ts';

const RPCNET = join(REPOSITORY, 'dist/cli/rpcnet.js');

const llama = new LlamaServers();
let url: string;
let client: OpenAiClient;

describe('two llama.cpp servers behind a gateway', NEEDS_LLAMA, () => {
  /** What a server returns when it is called directly. */
  let expected: ReturnType<typeof summarize>;

  before(async () => {
    const project = generatorProject({});
    const rpcnet = `node "${RPCNET}"`;
    shell(`${rpcnet} certs`, project);
    const gateway = llama.run(`exec ${rpcnet} gateway --listen 127.0.0.1:0 --http 127.0.0.1:0 --resume`, project);
    url = await llama.until('the URL of the gateway', () => /http:\/\/\S+\/v1/.exec(gateway.stdout)?.[0]);
    const seed = await llama.until('the seed address', () => /--seed ([\d.]+:\d+)/.exec(gateway.stdout)?.[1]);
    client = createClient(url);
    const servers = await llama.start(2);
    for (const server of servers) llama.run(`exec ${rpcnet} expose ${server} --seed ${seed}`, project);
    expected = summarize(await streamChat(createClient(`${servers[0]}/v1`)));
    assert.match(expected.text, /2\. February\n/);
    await llama.until('a model at the gateway', async () => (await client.models.list()).data.length > 0);
  });

  after(() => llama.close());

  it('list their model once', async () => {
    const { data } = await client.models.list();
    assert.deepEqual(
      data.map(({ id }) => id),
      ['smol'],
    );
  });

  it('answer a chat', async () => {
    const { choices, usage } = await client.chat.completions.create<{
      choices: { message: { content: string } }[];
      usage: Usage;
    }>(CHAT);
    assert.equal(choices[0]?.message.content, expected.text);
    assert.deepEqual([countsOf(usage)], expected.usages);
  });

  it('stream a chat', async () => {
    assert.deepEqual(summarize(await streamChat(client)), expected);
  });

  it('complete a text', async () => {
    const { choices } = await client.completions.create({
      model: 'smol',
      prompt: '1, 2, 3, 4,',
      temperature: 0,
      max_tokens: 3,
    });
    assert.equal(choices[0]?.text, ' 5,');
  });

  it('refuse an unknown model, and a prompt that is too long, with errors that the client understands', async () => {
    await llama.untilModelsAreFinal(url);
    await assert.rejects(client.chat.completions.create({ ...CHAT, model: 'large' }), { status: 404, message: /smol/ });
    const messages = [{ role: 'user', content: 'word '.repeat(2_000) }];
    await assert.rejects(client.chat.completions.create({ ...CHAT, messages }), {
      status: 400,
      message: /context size/,
    });
  });

  it('stop generating when the client leaves', async () => {
    // Without an end of its own, this answer would take minutes.
    const request = { ...CHAT, stream: true, max_tokens: 100_000, ignore_eos: true };
    for await (const _ of await client.chat.completions.create<AsyncIterable<Chunk>>(request)) {
      assert.ok(await llama.findBusy());
      break;
    }
    await llama.until('idle servers', async () => (await llama.findBusy()) === undefined);
  });

  for (let tokens = 2; tokens <= 20; tokens += 2) {
    it(`finish a greedy stream with the same text and usage when its server is killed after token ${tokens}`, async () => {
      const chunks = await streamChat(client, async (count) => {
        if (count === tokens) await llama.killBusy();
      });
      await llama.restartKilled();
      assert.deepEqual(summarize(chunks), expected);
      const { usage, timings } = chunks.at(-1) as Chunk;
      assert.ok(
        usage?.prompt_tokens_details && usage.prompt_tokens_details.cached_tokens <= usage.prompt_tokens,
        JSON.stringify(usage),
      );
      const byLastServer = timings?.predicted_n;
      assert.ok(
        byLastServer !== undefined && byLastServer < MAX_TOKENS,
        `the last server generated ${byLastServer} tokens`,
      );
    });
  }
});
