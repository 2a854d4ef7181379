import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { readModelBody } from '../../../../src/gateways/models/dialects/model-body.ts';
import { readPrompt } from '../../../../src/gateways/models/dialects/prompt.ts';
import { INFERENCE_ROUTES } from '../../../../src/gateways/models/dialects/routes.ts';
import { AffinityChoice } from '../../../../src/pool/routing/affinity.ts';
import type { AnyJson } from '../../../support/mock-model-server.ts';
import { withLoads } from '../../pool/routing/candidates.ts';

function promptOf(path: string, body: object, indent = 0) {
  const format: AnyJson = INFERENCE_ROUTES.get(path)?.dialect.prompt;
  const { json } = readModelBody(Buffer.from(JSON.stringify(body, null, indent)), undefined, 1e9);
  return readPrompt(
    json as AnyJson,
    format.conversation.find((name: string) => name in body),
    format,
  );
}

function newGateway() {
  const choice = new AffinityChoice();
  return (path: string, body: object, loads: number[]) =>
    choice.choose(withLoads(...loads), { prefixOf: '', prompt: promptOf(path, body) }, loads.length);
}

const CHAT = '/v1/chat/completions';
const long = (name: unknown) => `${name} `.repeat(1_000);
const turns = (...texts: string[]) => texts.map((content, at) => ({ role: at % 2 ? 'assistant' : 'user', content }));
const freeAt = (index: number) => [0, 1, 2, 3].map((at) => (at === index % 4 ? 0 : 2));

describe('the prompt of a request', () => {
  for (const [what, path, bodyOf] of [
    ['a document', CHAT, (text, question) => ({ messages: turns(text + question) })],
    ['tools', CHAT, (text, question) => ({ messages: turns(question), tools: [{ text }] })],
    ['system', '/v1/messages', (system, question) => ({ messages: turns(question), system })],
    ['instructions', '/v1/responses', (instructions, input) => ({ input, instructions })],
    ["Ollama's system", '/api/generate', (system, prompt) => ({ prompt, system })],
  ] as [string, string, (text: string, question: string) => object][])
    it(`leads to the busier server that has read ${what}`, () => {
      const send = newGateway();
      for (const round of [0, 1])
        for (let id = 0; id < 8; id++)
          assert.equal(send(path, bodyOf(long(id), `Question ${round}`), freeAt(id + round)), id % 4);
    });

  for (const indent of [0, 2])
    it(`is the same wherever cache_control is, with an indent of ${indent}`, () => {
      const mark = { cache_control: { type: 'ephemeral', ttl: '1h' } };
      const block = { type: 'text', text: 'It says "cache_control": {}' };
      const [plain, ...marked] = [block, { ...block, ...mark }, { ...mark, ...block }].map((each) =>
        promptOf('/v1/messages', { system: [each], messages: [{ role: 'user', content: [each] }] }, indent),
      );
      assert.deepEqual(marked, [plain, plain]);
    });

  it('keeps its server although only its newest question has search results', () => {
    const send = newGateway();
    for (let id = 0; id < 8; id++) {
      const history = [long(id), long('answer'), 'Why?', long('because')];
      const servers = [0, 1, 2, 3, 4].map((turn) => {
        const server = send(
          CHAT,
          { messages: turns(...history, `${'Found. '.repeat(300)}Question ${turn}`) },
          freeAt(turn),
        );
        history.push(`Question ${turn}`, long(turn));
        return server;
      });
      assert.equal(new Set(servers).size, 1);
    }
  });

  it('meets its server at a gateway that has not seen its earlier turns', () => {
    for (let id = 0; id < 8; id++) {
      const first = newGateway()(CHAT, { messages: turns(long(id)) }, [2, 2, 2, 2]);
      assert.equal(newGateway()(CHAT, { messages: turns(long(id), 'Yes', 'Why?') }, freeAt(first + 1)), first);
    }
  });

  for (const [what, messagesAt] of [
    [
      'drops its oldest messages',
      (turn) => [
        { role: 'system', content: long('a document') },
        ...turns(`Question ${turn}`, 'Yes', 'And?', 'No', 'Why?'),
      ],
    ],
    ['has over 1 MiB', (turn) => turns('x'.repeat(1_200_000), ...Array(2 * turn).fill('More'))],
  ] as [string, (turn: number) => object[]][])
    it(`keeps the server of a chat that ${what}`, () => {
      const send = newGateway();
      const servers = [1, 10, 100, 1_000].map((turn, at) => send(CHAT, { messages: messagesAt(turn) }, freeAt(at)));
      assert.equal(new Set(servers).size, 1);
    });

  for (const [path, bodyOf] of [
    [CHAT, (text) => ({ messages: [{ role: 'system', content: 'You are a helpful assistant.' }, ...turns(text)] })],
    ['/v1/completions', (prompt) => ({ prompt })],
  ] as [string, (text: string) => object][])
    it(`of ${path} is not drawn to the first server by some equal words`, () => {
      const send = newGateway();
      const bodyAt = (index: number) =>
        bodyOf(`Please answer the following question in one short sentence: ${index * 7_919} times ${index}?`);
      send(path, bodyAt(0), [0]);
      const atSecond = Array.from({ length: 40 }, (_, index) => send(path, bodyAt(index + 1), [0, 0])).filter(Boolean);
      assert.ok(atSecond.length >= 10, `${atSecond.length} of 40`);
    });

  it('is in no cache of a server that has refused it', () => {
    const choice = new AffinityChoice();
    const affinityOf = (...texts: string[]) => ({
      prefixOf: '',
      prompt: promptOf(CHAT, { messages: turns(long('document'), ...texts) }),
    });
    const [servers, first] = [withLoads(0, 1), affinityOf()];
    assert.equal(choice.choose(servers, first, 2), 0);
    choice.recordRefusal(servers[0]?.nodeId as string, first);
    choice.choose(servers.slice(1), first, 2);
    assert.equal(choice.choose(servers, affinityOf('Yes', 'Why?'), 2), 1);
  });

  it('spreads two system prompts that take turns over idle servers', () => {
    const [send, loads] = [newGateway(), [0, 0, 0, 0]];
    for (let i = 0; i < 12; i++)
      (loads[send('/v1/messages', { system: long(i % 2), messages: turns(`${i}`) }, loads)] as number)++;
    assert.ok(Math.min(...loads) > 0, `${loads}`);
  });

  for (const messages of [
    [],
    '',
    [null, { role: 'assistant' }],
    [{}],
    [[1, 2], 3],
    Array(20_000).fill({ role: 'assistant' }),
  ])
    it(`finds a server with the messages ${JSON.stringify(messages).slice(0, 30)}`, () =>
      assert.equal(newGateway()(CHAT, { messages, tools: null }, [9, 0]), 1));
});
