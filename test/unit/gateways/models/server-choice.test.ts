import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { chooseServers, type ServerChoice } from '../../../../src/gateways/models/gateway/server-choice.ts';

const CHAT = '/v1/chat/completions';
const RERANK = '/v1/rerank';

describe('the choice of servers', () => {
  // The fourth column says who has listed the path: no server, only servers with models, or also a plain one without models.
  for (const [path, text, names, listedBy, expected] of [
    [CHAT, '{"model":"a"}', 'ab', 'none', 'model a'],
    [CHAT, '{"model":"x"}', 'ab', 'none', 'unknownModel, provisionally'],
    [CHAT, '{"model":7}', 'a', 'none', 'unknownModel'],
    [CHAT, '{}', 'a', 'none', 'unknownModel'],
    [CHAT, '{"model":', 'a', 'none', 'unreadable'],
    [RERANK, '{}', 'a', 'none', 'model a'],
    [RERANK, '{}', 'ab', 'none', 'unknownModel'],
    [RERANK, '{}', '', 'none', 'unknownModel'],
    [RERANK, '{"model":null}', 'a', 'none', 'unknownModel'],
    [RERANK, '{}', 'a', 'models', 'path all'],
    [RERANK, '{"model":""}', 'ab', 'plain', 'path all'],
    [RERANK, '{"model":"a"}', 'ab', 'models', 'model a'],
    [RERANK, '{"model":"a"}', 'ab', 'plain', 'model a, then withoutModels'],
    [RERANK, '{"model":"x"}', 'ab', 'models', 'unknownModel, provisionally'],
    [RERANK, '{"model":"x"}', 'ab', 'plain', 'path withoutModels, provisionally'],
    [RERANK, '{"model":7}', 'ab', 'plain', 'path withoutModels'],
    [RERANK, 'some text', 'ab', 'models', 'path all, provisionally'],
    [RERANK, '{"model":', 'a', 'models', 'path all, provisionally'],
    [RERANK, ' {"model":', 'ab', 'models', 'unreadable, provisionally'],
    [RERANK, '{"model":', 'ab', 'plain', 'path withoutModels, provisionally'],
  ] as const)
    it(`is "${expected}" for ${text} at ${path}, with the models [${[...names]}] and the path listed by ${listedBy}`, () => {
      const models = [...names].map((name) => ({ name, ownName: name, details: {} }));
      const poolOf = (name: string) =>
        [...names].includes(name) ? { name, filter: {}, nameAt: () => name } : undefined;
      const serversOf = (_: string, which: string) =>
        listedBy === 'plain' || (listedBy === 'models' && which === 'all')
          ? { pattern: which, filter: {}, isIdempotent: false }
          : undefined;
      const request = { path, bytes: Buffer.from(text), body: parse(text), listed: serversOf(path, 'all') };
      const choice = chooseServers(request, { models, poolOf, serversOf });
      assert.equal(textOf(choice) + (choice.isProvisional ? ', provisionally' : ''), expected);
    });
});

function parse(text: string) {
  try {
    return { model: JSON.parse(text).model, stream: undefined };
  } catch (error) {
    return RpcError.from(error);
  }
}

function textOf(choice: ServerChoice) {
  if (choice.kind === 'model')
    return `model ${choice.pool.name}${choice.fallback ? `, then ${choice.fallback.pattern}` : ''}`;
  return choice.kind === 'path' ? `path ${choice.pool.pattern}` : choice.kind;
}
