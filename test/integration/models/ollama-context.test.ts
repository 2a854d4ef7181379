import assert from 'node:assert/strict';
import type { ServerResponse } from 'node:http';
import { describe, it, type TestContext } from 'node:test';
import type { AnyJson } from '../../support/mock-model-server.ts';
import { ModelPool, SERVER_KINDS } from './pool.ts';

interface InstalledModel {
  readonly name: string;
  readonly digest: string;
  readonly weights: string;
}

interface LoadedModel extends InstalledModel {
  readonly context: number;
}

const SMOL: InstalledModel = { name: 'smol:latest', digest: 'a1', weights: '/blobs/sha256-1' };
/** The result of `ollama cp smol copy`. */
const COPY: InstalledModel = { ...SMOL, name: 'copy:latest' };
/** The result of `ollama create` with `FROM smol` and a system prompt. */
const DERIVED: InstalledModel = { ...SMOL, name: 'derived:latest', digest: 'b2' };
const OTHER: InstalledModel = { name: 'other:latest', digest: 'c3', weights: '/blobs/sha256-2' };
const DEFAULT_CONTEXT = 2_048;

/**
 * Loads models as Ollama's scheduler does: models with the same weights share one runner, which
 * keeps the name that loaded it until a request needs a different context length.
 */
class MockOllama {
  installed: InstalledModel[] = [SMOL, COPY, DERIVED, OTHER];
  loaded: LoadedModel[] = [];
  /** False stands for `OLLAMA_KEEP_ALIVE=0`. */
  keepsModels = true;

  respond(response: ServerResponse, json: AnyJson): void {
    const body = this.#bodyFor(response.req.url, json);
    response
      .writeHead(body ? 200 : 404, { 'content-type': 'application/json' })
      .end(JSON.stringify(body ?? { error: 'not found' }));
  }

  #bodyFor(path: string | undefined, json: AnyJson): object | undefined {
    if (path === '/api/tags') return { models: this.installed.map(({ name, digest }) => ({ name, digest })) };
    if (path === '/api/ps')
      return { models: this.loaded.map(({ name, digest, context }) => ({ name, digest, context_length: context })) };
    const model = this.installed.find(({ name }) => name === json.model || name === `${json.model}:latest`);
    if (model === undefined) return undefined;
    if (path === '/api/show')
      return { modelfile: `# FROM ${model.name}\n\nFROM ${model.weights}\nTEMPLATE {{ .Prompt }}\n` };
    // The routes under /v1 have no `options`.
    const context = (path?.startsWith('/api/') && json.options?.num_ctx) || DEFAULT_CONTEXT;
    if (
      this.keepsModels &&
      !this.loaded.some((runner) => runner.weights === model.weights && runner.context === context)
    )
      this.loaded = [...this.loaded.filter(({ weights }) => weights !== model.weights), { ...model, context }];
    return { done: true };
  }
}

for (const kind of SERVER_KINDS)
  describe(`a prompt that a main server has refused, with ${kind} servers and Ollama as the fallback`, () => {
    async function start(t: TestContext) {
      const pool = new ModelPool(t, kind);
      await pool.gateway();
      const main = await pool.server('main');
      const ollama = new MockOllama();
      const mock = { models: [SMOL.name], details: { owned_by: 'library' }, override: ollama.respond.bind(ollama) };
      await pool.server('ollama', { fallback: true }, mock);
      const statusFor = async (
        tokens: number,
        path = '/v1/chat/completions',
        request: object = {},
      ): Promise<number> => {
        main.override = (response) =>
          response.writeHead(400).end(JSON.stringify({ error: { n_prompt_tokens: tokens } }));
        const response = await pool.post(path, { model: 'smol', stream: false, ...request });
        await response.arrayBuffer();
        return response.status;
      };
      return { ollama, statusFor };
    }

    for (const model of [SMOL, COPY, DERIVED])
      it(`is measured against its own model's context if that was loaded as ${model.name}`, async (t) => {
        const { ollama, statusFor } = await start(t);
        for (const context of [256, 8_192]) {
          ollama.loaded = [
            { ...OTHER, context },
            { ...model, context: DEFAULT_CONTEXT },
          ];
          assert.deepEqual(
            [await statusFor(1_000), await statusFor(3_000)],
            [200, 400],
            `beside a context of ${context}`,
          );
        }
      });

    it('is served if its model was loaded under a name that has since been deleted', async (t) => {
      const { ollama, statusFor } = await start(t);
      ollama.loaded = [{ ...COPY, context: DEFAULT_CONTEXT }];
      ollama.installed = [SMOL];
      assert.equal(await statusFor(1_000), 200);
    });

    it('stays refused if only a different model is loaded', async (t) => {
      const { ollama, statusFor } = await start(t);
      ollama.loaded = [{ ...OTHER, context: 8_192 }];
      ollama.keepsModels = false;
      assert.equal(await statusFor(1_000), 400);
    });

    it("is measured against the request's num_ctx, but only on the routes where Ollama reads it", async (t) => {
      const { statusFor } = await start(t);
      assert.equal(await statusFor(3_000, '/api/chat', { options: { num_ctx: 4_096 } }), 200);
      assert.equal(await statusFor(1_000, '/api/chat', { options: { num_ctx: 512 } }), 400);
      assert.equal(await statusFor(3_000, '/v1/chat/completions', { options: { num_ctx: 4_096 } }), 400);
    });
  });
