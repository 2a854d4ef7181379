import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { modelsOfEntries } from '../../../../src/gateways/models/relay/model-list.ts';
import { Offers } from '../../../../src/gateways/models/relay/offers.ts';

const SERVERS = {
  ollama: [{ id: 'smol:latest', owned_by: 'library' }, { id: 'Qwen:Q4_K_M' }],
  llama: [{ id: 'Smol', owned_by: 'llamacpp', aliases: ['Smol', 'tiny'] }],
  vllm: ['org/base', 'Sql', 'sql'].map((id) => ({
    id,
    owned_by: 'vllm',
    parent: id === 'org/base' ? null : 'org/base',
  })),
  sglang: [
    { id: 'org/base', owned_by: 'sglang' },
    { id: 'sql', owned_by: 'sglang', parent: 'org/base' },
  ],
};

describe('the name of a model', () => {
  for (const [server, requested, sent] of [
    ['ollama', 'smol', 'smol'],
    ['ollama', 'SMOL:Latest', 'SMOL:Latest'],
    ['ollama', 'qwen:q4_k_m', 'qwen:q4_k_m'],
    ['ollama', 'Qwen', undefined],
    ['ollama', 'smol:smol', undefined],
    ['llama', 'smol:latest', 'Smol'],
    ['llama', 'tiny', 'tiny'],
    ['vllm', 'org/base:latest', 'org/base'],
    ['vllm', 'Org/Base', undefined],
    ['vllm', 'Sql', 'Sql'],
    ['vllm', 'org/base:sql', 'sql'],
    ['vllm', 'org/base:other', undefined],
    ['sglang', 'org/base:sql', 'org/base:sql'],
    ['sglang', 'sql', 'org/base:sql'],
  ] as const)
    it(`${requested} reaches ${server} as ${sent}`, () => {
      assert.equal(new Offers(modelsOfEntries(SERVERS[server])).find(requested)?.sentName, sent);
    });
});
