import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { toOllamaProbe } from '../../../../src/gateways/models/dialects/ollama-probe.ts';
import { OPENAI_DIALECT } from '../../../../src/gateways/models/dialects/openai.ts';
import { OllamaGuard } from '../../../../src/gateways/models/gateway/ollama-guard.ts';

/** Returns the probe as Ollama reads it, where an empty list or text is the same as none. */
function probeOf(path: string, body: object) {
  const { json } = toOllamaProbe(path, { model: 'smol', ...body }, 10);
  return JSON.parse(JSON.stringify(json, (_, value) => (value?.length === 0 ? undefined : value)));
}

describe('the probe for Ollama', () => {
  const tool = { name: 'add', description: 'Adds', parameters: { type: 'object' } };
  const url = 'data:image/png;base64,AAAA';
  const conversation = (result = {}) => [
    { role: 'system', content: 'Be brief.' },
    { role: 'user', images: ['AAAA'] },
    { role: 'assistant', thinking: 'Hm.', tool_calls: [{ id: 'c1', function: { name: 'add', arguments: { a: 1 } } }] },
    { role: 'tool', content: '2', tool_call_id: 'c1', ...result },
  ];

  it('has the conversation and the tools of a chat', () => {
    const call = { id: 'c1', function: { name: 'add', arguments: '{"a":1}' } };
    const messages = [
      { role: 'system', content: 'Be brief.' },
      { role: 'user', content: [{ type: 'image_url', image_url: { url } }] },
      { role: 'assistant', content: null, reasoning: 'Hm.', tool_calls: [call] },
      { role: 'tool', content: '2', tool_call_id: 'c1' },
    ];
    const tools = [{ type: 'function', function: tool }];
    assert.deepEqual(probeOf('/v1/chat/completions', { messages, tools, stream: true, reasoning_effort: 'none' }), {
      model: 'smol',
      truncate: false,
      stream: false,
      options: { num_predict: 1 },
      think: false,
      messages: conversation({ tool_name: 'add' }),
      tools,
    });
  });

  it('has the conversation and the tools of a response, with its reasoning', () => {
    const input = [
      { role: 'user', content: [{ type: 'input_image', image_url: url }] },
      { type: 'reasoning', summary: [{ type: 'summary_text', text: 'Hm.' }] },
      { type: 'function_call', call_id: 'c1', name: 'add', arguments: '{"a":1}' },
      { type: 'function_call_output', call_id: 'c1', output: '2' },
    ];
    const probe = probeOf('/v1/responses', { instructions: 'Be brief.', input, tools: [tool] });
    assert.deepEqual([probe.messages, probe.tools[0].function], [conversation(), tool]);
  });

  it("has the conversation and the tools of Anthropic's API", () => {
    const reply = [
      { type: 'thinking', thinking: 'Hm.' },
      { type: 'tool_use', id: 'c1', name: 'add', input: { a: 1 } },
    ];
    const messages = [
      { role: 'user', content: [{ type: 'image', source: { data: 'AAAA' } }] },
      { role: 'assistant', content: reply },
      { role: 'user', content: [{ type: 'tool_result', tool_use_id: 'c1', content: '2' }] },
    ];
    const tools = [{ name: 'add', description: 'Adds', input_schema: tool.parameters }];
    const system = [{ type: 'text', text: 'Be brief.' }];
    const probe = probeOf('/v1/messages', { system, messages, tools, thinking: { type: 'enabled' } });
    assert.deepEqual([probe.messages, probe.tools[0].function, probe.think], [conversation(), tool, undefined]);
  });

  it("splits the parts of a chat's message, and joins those of the other APIs", () => {
    const messages = [{ role: 'user', content: [{ text: 'a' }, { text: 'b' }] }];
    const textsOf = (path: string) => probeOf(path, { messages }).messages.map(({ content }) => content);
    assert.deepEqual([textsOf('/v1/chat/completions'), textsOf('/v1/messages')], [['a', 'b'], ['ab']]);
  });

  it('has only the inputs of an embedding that could exceed the context', () => {
    assert.deepEqual(probeOf('/v1/embeddings', { input: ['12345678', 'ééééé'] }).input, ['ééééé']);
  });

  it('is not sent for a response that asks for truncation', () => {
    assert.equal(toOllamaProbe('/v1/responses', { input: 'a', truncation: 'auto' }, 10), undefined);
    assert.notEqual(toOllamaProbe('/v1/responses', { input: 'a', truncation: 'disabled' }, 10), undefined);
    assert.notEqual(toOllamaProbe('/v1/chat/completions', { messages: [], truncation: 'auto' }, 10), undefined);
  });

  it("is not built from a body that exceeds the heap's budget, which gets 413", async () => {
    const targets: string[] = [];
    const guard = new OllamaGuard({
      request: { method: 'POST', target: '/v1/completions', headers: [], body: Buffer.alloc(2_000) },
      path: '/v1/completions',
      dialect: OPENAI_DIALECT,
      model: 'smol',
      earlierRefusal: undefined,
      maxParsedBytes: 4_000,
      async *send({ target }) {
        targets.push(target);
        yield { head: { status: 200, headers: [] }, bytes: Buffer.from('{}') };
      },
      readStatus: async () => ({}),
    });
    const { head, bytes } = (await guard.next()).value;
    assert.match(`${head.status} ${bytes}`, /^413 .*2000 bytes.*allows 1000/);
    assert.deepEqual(targets, ['/api/embed']);
  });
});

describe("the probe for a request of Anthropic's API with deferred tools", () => {
  const deferred = ['used', 'found', 'unused'].map((name) => ({ name, defer_loading: true }));
  const tools = [{ name: 'plain' }, ...deferred];
  const messages = [
    { role: 'assistant', content: [{ type: 'tool_use', id: 'a', name: 'used', input: {} }] },
    { role: 'user', content: [{ type: 'tool_result', content: [{ type: 'tool_reference', tool_name: 'found' }] }] },
  ];

  /** Returns the names of the probe's tools, and the status routes that the gateway has read. */
  async function probe(body: object, readVersion: () => unknown) {
    const statusPaths: string[] = [];
    let names: string[] = [];
    const guard = new OllamaGuard({
      request: { method: 'POST', target: '/v1/messages', headers: [], body: Buffer.from(JSON.stringify(body)) },
      path: '/v1/messages',
      dialect: OPENAI_DIALECT,
      model: 'smol',
      earlierRefusal: undefined,
      maxParsedBytes: 100_000,
      async *send(request) {
        if (request.target === '/api/chat') names = JSON.parse(request.body).tools.map((tool) => tool.function.name);
        yield { head: { status: 200, headers: [] }, bytes: Buffer.from('{}') };
      },
      async readStatus(path) {
        statusPaths.push(path);
        return path === '/api/version' ? { version: readVersion() } : {};
      },
    });
    await guard.next();
    return { names, statusPaths };
  }

  for (const version of ['0.40.17', '0.41.0', '0.100.0', '1.0.0'])
    it(`has only the loaded tools at Ollama ${version}`, async () => {
      assert.deepEqual((await probe({ tools, messages }, () => version)).names, ['plain', 'used', 'found']);
    });

  for (const version of ['0.40.16', '0.5.0', '0.0.0', 'unknown', undefined])
    it(`has all tools at an Ollama whose version is ${version}`, async () => {
      assert.equal((await probe({ tools, messages }, () => version)).names.length, 4);
    });

  it('has all tools if the version cannot be read', async () => {
    assert.equal((await probe({ tools, messages }, () => assert.fail())).names.length, 4);
  });

  it("has all tools if the request asks for the server's search of tools", async () => {
    const search = { type: 'tool_search_tool_regex_20251119', name: 'search' };
    assert.equal((await probe({ tools: [search, ...tools], messages }, () => '0.41.0')).names.length, 5);
  });

  it('costs a request without such tools no question for the version', async () => {
    assert.deepEqual((await probe({ tools: [tools[0]], messages }, () => '0.41.0')).statusPaths, ['/api/ps']);
  });
});
