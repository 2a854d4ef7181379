// What a new user does: installs the package, pools two real llama.cpp servers with one command, and gives clients only a base URL and a key.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { after, before, describe, it } from 'node:test';
import { chromium } from 'playwright-core';
import type { RunningProgram } from '../e2e/readme-project.ts';
import { generatorProject } from '../support/generator-project.ts';
import { packInto } from '../support/packed-package.ts';
import { LlamaServers, NEEDS_LLAMA } from './llama-servers.ts';
import { CHAT, createClient, MAX_TOKENS, streamChat, summarize } from './openai-chat.ts';
import { loadTool, needs, shell } from './shell.ts';

interface AiSdk {
  generateText(options: object): Promise<{ text: string }>;
  streamText(options: object): { textStream: AsyncIterable<string> };
}

interface AnthropicClient {
  readonly messages: {
    create(request: object): Promise<{ content: { text: string }[] }>;
    stream(request: object): { finalText(): Promise<string> };
    countTokens(request: object): Promise<{ input_tokens: number }>;
  };
}

const KEY = 'sk-one-command';
const PROMPT = CHAT.messages[0]?.content;
/** Enough to tell the answer, and quick. */
const FEW_TOKENS = 16;

describe('npx rpcnet gateway --server, in an empty folder', NEEDS_LLAMA, () => {
  const llama = new LlamaServers();
  let gateway: RunningProgram;
  let baseURL: string;
  /** A server itself, for comparison. */
  let directUrl: string;
  let expected: ReturnType<typeof summarize>;

  function assertAnswer(text: string | undefined): void {
    assert.ok(
      text && text.length >= FEW_TOKENS && expected.text.startsWith(text),
      `${JSON.stringify(text)} for ${expected.text}`,
    );
  }

  before(async () => {
    const folder = generatorProject({});
    shell(`npm install --prefix . --no-audit --prefer-offline ${packInto(generatorProject({}))}`, folder);
    const [a, b] = await llama.start(2, '--embeddings --pooling mean');
    gateway = llama.run(
      `RPCNET_API_KEYS=${KEY} npx rpcnet gateway --server ${a} --server ${b} --resume --http 127.0.0.1:0`,
      folder,
    );
    directUrl = `${a}/v1`;
    expected = summarize(await streamChat(createClient(directUrl)));
    assert.match(expected.text, /2\. February\n/);
    baseURL = await llama.until('the URL of the gateway', () => /http:\/\/\S+\/v1/.exec(gateway.stdout)?.[0]);
  });

  after(() => llama.close());

  it('prints its model, and lists it once', async () => {
    await gateway.waitFor('smol');
    const { data } = await createClient(baseURL, KEY).models.list();
    assert.deepEqual(
      data.map(({ id }) => id),
      ['smol'],
    );
  });

  it('serves chat completions to openai', async () => {
    const { chat } = createClient(baseURL, KEY);
    const { choices } = await chat.completions.create<{ choices: { message: { content: string } }[] }>({
      ...CHAT,
      max_tokens: FEW_TOKENS,
    });
    assertAnswer(choices[0]?.message.content);
  });

  it('serves responses to openai', async () => {
    const { responses } = createClient(baseURL, KEY);
    const request = { model: 'smol', input: PROMPT, temperature: 0, max_output_tokens: FEW_TOKENS };
    assertAnswer((await responses.create<{ output_text: string }>(request)).output_text);
    let text = '';
    for await (const event of await responses.create<AsyncIterable<{ type: string; delta: string }>>({
      ...request,
      stream: true,
    }))
      if (event.type === 'response.output_text.delta') text += event.delta;
    assertAnswer(text);
  });

  it('serves embeddings to openai', async () => {
    const embed = async (url: string): Promise<number[]> =>
      (await createClient(url, KEY).embeddings.create({ model: 'smol', input: 'A pool of servers' })).data[0]
        ?.embedding ?? [];
    const [pooled, direct] = [await embed(baseURL), await embed(directUrl)];
    // Both have the length 1.
    const cosine = pooled.reduce((sum, value, index) => sum + value * (direct[index] ?? 0), 0);
    assert.ok(Math.abs(cosine - 1) < 0.01, `the cosine is ${cosine}`);
  });

  it("serves the AI SDK's default provider", async () => {
    const { generateText, streamText } = loadTool<AiSdk>('ai');
    const { createOpenAI } = loadTool<{ createOpenAI(options: object): (model: string) => unknown }>('@ai-sdk/openai');
    const model = createOpenAI({ baseURL, apiKey: KEY })('smol');
    const request = { model, prompt: PROMPT, temperature: 0, maxOutputTokens: FEW_TOKENS, maxRetries: 0 };
    assertAnswer((await generateText(request)).text);
    let text = '';
    // The SDK reports fields that llama.cpp leaves out of its events, also without a gateway, and streams the text all the same.
    const errors = new Set<string>();
    const onError = ({ error }: { error: Error }): void => void errors.add(error.name);
    for await (const part of streamText({ ...request, onError }).textStream) text += part;
    errors.delete('AI_TypeValidationError');
    assert.deepEqual([...errors], []);
    assertAnswer(text);
  });

  it('serves the Anthropic SDK, with errors that it parses', async () => {
    const { Anthropic } = loadTool<{ Anthropic: new (options: object) => AnthropicClient }>('@anthropic-ai/sdk');
    // The token would come from the environment.
    const { messages } = new Anthropic({
      baseURL: new URL(baseURL).origin,
      apiKey: KEY,
      authToken: null,
      maxRetries: 0,
    });
    const request = { ...CHAT, max_tokens: FEW_TOKENS };
    assertAnswer((await messages.create(request)).content[0]?.text);
    assertAnswer(await messages.stream(request).finalText());
    const counted = await messages.countTokens({ model: 'smol', messages: CHAT.messages });
    assert.equal(counted.input_tokens, expected.usages[0]?.prompt_tokens);
    await llama.untilModelsAreFinal(baseURL, KEY);
    await assert.rejects(messages.create({ ...request, model: 'large' }), { status: 404, type: 'not_found_error' });
  });

  it('serves a page on loopback in Chromium', needs('chromium'), async (t) => {
    const site = createServer((_, response) => response.setHeader('content-type', 'text/html').end(chatPage(baseURL)));
    await once(site.listen(0, '127.0.0.1'), 'listening');
    t.after(() => site.close().closeAllConnections());
    const browser = await chromium.launch({ executablePath: shell('command -v chromium').trim() });
    t.after(() => browser.close());
    const page = await browser.newPage();
    await page.goto(`http://127.0.0.1:${(site.address() as AddressInfo).port}`);
    assertAnswer((await page.locator('pre').textContent()) ?? undefined);
  });

  it('finishes a stream with the same text and usage when its server is killed', async () => {
    const chunks = await streamChat(createClient(baseURL, KEY), async (count) => {
      if (count === 6) await llama.killBusy();
    });
    assert.deepEqual(summarize(chunks), expected);
    const byLastServer = chunks.at(-1)?.timings?.predicted_n;
    assert.ok(
      byLastServer !== undefined && byLastServer < MAX_TOKENS,
      `the last server generated ${byLastServer} tokens`,
    );
  });
});

/** Lists the models, streams a chat with the first, and shows the text or the error. The key makes the browser send preflights. */
function chatPage(baseURL: string): string {
  return `<!doctype html><body><script type="module">
    const headers = { authorization: 'Bearer ${KEY}', 'content-type': 'application/json' };
    async function chat() {
      const { data } = await (await fetch('${baseURL}/models', { headers })).json();
      const request = { ...${JSON.stringify(CHAT)}, model: data[0].id, max_tokens: ${FEW_TOKENS}, stream: true };
      const response = await fetch('${baseURL}/chat/completions', { method: 'POST', headers, body: JSON.stringify(request) });
      const events = (await response.text()).matchAll(/^data: ({.*)$/gm);
      return Array.from(events, ([, json]) => JSON.parse(json).choices[0]?.delta.content ?? '').join('');
    }
    document.body.append(Object.assign(document.createElement('pre'), { textContent: await chat().catch(String) }));
  </script>`;
}
