// The inference routes: those that a request reaches by its `model`. Routes that manage a server
// are not among them, such as vLLM's `/v1/load_lora_adapter` or Ollama's `/api/pull`.
import { ANTHROPIC } from './anthropic.ts';
import { COMPLETIONS } from './completions.ts';
import type { Dialect } from './dialect.ts';
import { LLAMA_CPP } from './llama-cpp.ts';
import { OLLAMA } from './ollama.ts';
import { OPENAI, RESPONSES } from './openai.ts';

/** What a gateway needs to know of an inference route. */
export interface Route {
  readonly dialect: Dialect;
  /** Whether the response is a stream unless the request says otherwise. */
  readonly streamsByDefault?: true;
  /** Whether a server reads the request's prompt into its prefix cache. */
  readonly generates?: true;
  /** Whether a server answers without running the model, so that the request needs no slot. */
  readonly isSlotless?: true;
  /** The member of the body that names the model if `model` does not. */
  readonly modelAlias?: string;
}

export const CHAT_PATH = '/v1/chat/completions';

export const ROUTES: ReadonlyMap<string, Route> = new Map<string, Route>([
  [CHAT_PATH, { dialect: COMPLETIONS, generates: true }],
  ['/v1/completions', { dialect: COMPLETIONS, generates: true }],
  ['/v1/embeddings', { dialect: COMPLETIONS }],
  ['/v1/responses', { dialect: RESPONSES, generates: true }],
  ['/v1/messages', { dialect: ANTHROPIC, generates: true }],
  ['/v1/messages/count_tokens', { dialect: ANTHROPIC, isSlotless: true }],
  ...['/v1/rerank', '/v1/reranking', '/v2/rerank', '/rerank'].map((path) => [path, { dialect: OPENAI }] as const),
  ['/tokenize', { dialect: OPENAI, isSlotless: true }],
  ['/detokenize', { dialect: OPENAI, isSlotless: true }],
  ...['transcriptions', 'translations', 'speech'].map((name) => [`/v1/audio/${name}`, { dialect: OPENAI }] as const),
  ...['generations', 'edits', 'variations'].map((name) => [`/v1/images/${name}`, { dialect: OPENAI }] as const),
  ['/api/chat', { dialect: OLLAMA, streamsByDefault: true, generates: true }],
  ['/api/generate', { dialect: OLLAMA, streamsByDefault: true, generates: true }],
  ['/api/embed', { dialect: OLLAMA }],
  ['/api/embeddings', { dialect: OLLAMA }],
]);

/**
 * Inference routes only while no server has listed their path. A server that lists one may mean
 * something else by it.
 */
export const OVERRIDABLE_ROUTES: ReadonlyMap<string, Route> = new Map<string, Route>([
  ['/api/show', { dialect: OLLAMA, modelAlias: 'name', isSlotless: true }],
  ['/v1/responses/input_tokens', { dialect: OPENAI, isSlotless: true }],
  ['/v1/chat/completions/input_tokens', { dialect: OPENAI, isSlotless: true }],
  ['/completion', { dialect: LLAMA_CPP, generates: true }],
  ['/infill', { dialect: LLAMA_CPP, generates: true }],
]);

/** A `GET` of this path names no model, so it asks one server after the other. */
export const STORED_RESPONSE_PATH = '/v1/responses/{id}';

/** Stands for all routes of this file in a list of paths. */
export const DEFAULT_PATHS = 'default';

/** Returns a list of paths without {@link DEFAULT_PATHS}. */
export function expandPaths(paths: readonly string[]): readonly string[] {
  return paths.flatMap((path) =>
    path === DEFAULT_PATHS ? [...ROUTES.keys(), ...OVERRIDABLE_ROUTES.keys(), STORED_RESPONSE_PATH] : [path],
  );
}

/**
 * Whether a path is one of the three that only servers with models have. No worker has a tag for
 * these.
 */
export function needsModels(path: string): boolean {
  return ROUTES.get(path)?.dialect === COMPLETIONS;
}

/** Returns the dialect in which a path's errors are written, also for an unknown path. */
export function dialectOf(path: string): Dialect {
  return ROUTES.get(path)?.dialect ?? (path.startsWith('/api/') ? OLLAMA : OPENAI);
}

/**
 * The paths that llama.cpp also takes without `/v1`, so that clients work whose base URL lacks it.
 */
export const WITHOUT_V1: readonly string[] = ['/chat/completions', '/responses', '/models'];
