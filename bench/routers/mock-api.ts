// What all mock servers send: the pages that routers probe, and the responses of OpenAI's chat API.
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { EngineStats } from './mock-engine.ts';
import { token } from './text.ts';

const HEAD = { id: 'chatcmpl-0123456789abcdef0123456789abcdef', created: 1_800_000_000, model: 'mock' };
const MODELS = { object: 'list', data: [{ id: 'mock', object: 'model' }] };

export const COMPLETION: string = JSON.stringify({
  ...HEAD,
  object: 'chat.completion',
  choices: [{ index: 0, message: { role: 'assistant', content: token(0) }, finish_reason: 'stop' }],
  usage: { prompt_tokens: 9, completion_tokens: 1, total_tokens: 10 },
});
export const END_EVENTS: string = `${toEvent({}, 'stop')}data: [DONE]\n\n`;

export function sendPage({ url = '' }: IncomingMessage, response: ServerResponse, stats: EngineStats): void {
  const page = { '/health': {}, '/stats': stats, '/v1/models': MODELS }[url];
  if (page) sendJson(response, JSON.stringify(page));
  else response.writeHead(404).end();
}

export function sendJson(response: ServerResponse, json: string | Buffer): void {
  response.setHeader('content-type', 'application/json').end(json);
}

export function startStream(response: ServerResponse): ServerResponse {
  response.writeHead(200, { 'content-type': 'text/event-stream' }).flushHeaders();
  return response;
}

export function toEvent(delta: object, finishReason: string | null = null): string {
  const choices = [{ index: 0, delta, logprobs: null, finish_reason: finishReason }];
  return `data: ${JSON.stringify({ ...HEAD, object: 'chat.completion.chunk', choices })}\n\n`;
}
