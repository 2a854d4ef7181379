// A chat with a known answer, through the official OpenAI client.
import { loadTool } from './shell.ts';

/** The part of the `openai` package that is used here. It is not installed when `npm test` checks types. */
export interface OpenAiClient {
  readonly models: { list(): Promise<{ data: { id: string }[] }> };
  readonly completions: { create(request: object): Promise<{ choices: { text: string }[] }> };
  readonly responses: { create<T>(request: object): Promise<T> };
  readonly embeddings: { create(request: object): Promise<{ data: { embedding: number[] }[] }> };
  readonly chat: { readonly completions: { create<T>(request: object): Promise<T> } };
}

export interface Usage {
  readonly prompt_tokens: number;
  readonly completion_tokens: number;
  readonly total_tokens: number;
  readonly prompt_tokens_details?: { cached_tokens: number };
}

export interface Chunk {
  readonly id: string;
  readonly choices: { delta: { content?: string | null }; finish_reason: string | null }[];
  readonly usage?: Usage | null;
  /** Added by llama.cpp: the work of the one server that sent this chunk. */
  readonly timings?: { predicted_n: number };
}

interface ChatRequest {
  readonly model: string;
  readonly messages: { role: string; content: string }[];
  readonly temperature: number;
  readonly max_tokens: number;
}

export const MAX_TOKENS = 40;
/** Each token of this answer is at least 1.5 times as likely as the next best, so rounding cannot change it. It has line breaks and digits. */
export const CHAT: ChatRequest = {
  model: 'smol',
  messages: [{ role: 'user', content: 'List the twelve months of the year in order, numbered.' }],
  temperature: 0,
  max_tokens: MAX_TOKENS,
};

export function createClient(baseURL: string, apiKey = 'unused'): OpenAiClient {
  const { OpenAI } = loadTool<{ OpenAI: new (options: object) => OpenAiClient }>('openai');
  // The client's own retries would hide failures.
  return new OpenAI({ baseURL, apiKey, maxRetries: 0 });
}

export async function streamChat({ chat }: OpenAiClient, onToken?: (count: number) => Promise<void>): Promise<Chunk[]> {
  const request = { ...CHAT, stream: true, stream_options: { include_usage: true } };
  const chunks: Chunk[] = [];
  let count = 0;
  for await (const chunk of await chat.completions.create<AsyncIterable<Chunk>>(request)) {
    chunks.push(chunk);
    if (chunk.choices[0]?.delta.content) await onToken?.(++count);
  }
  return chunks;
}

export function summarize(chunks: readonly Chunk[]): {
  text: string;
  ids: number;
  finishReasons: string[];
  usages: Usage[];
} {
  return {
    text: chunks.map(({ choices }) => choices[0]?.delta.content ?? '').join(''),
    ids: new Set(chunks.map(({ id }) => id)).size,
    finishReasons: chunks.flatMap(({ choices }) => choices[0]?.finish_reason ?? []),
    usages: chunks.flatMap(({ usage }) => (usage ? countsOf(usage) : [])),
  };
}

/** Leaves out the number of cached tokens, which depends on earlier requests. */
export function countsOf({ prompt_tokens, completion_tokens, total_tokens }: Usage): Usage {
  return { prompt_tokens, completion_tokens, total_tokens };
}
