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

/**
 * Sends an event in an HTTP chunk of its own, as vLLM does. On Node.js 24, `response.write` would
 * join the events of a late step into one chunk, which makes them far cheaper for some routers.
 */
export function writeEvent({ req: request, socket }: ServerResponse, event: string): void {
  if (socket?.writableCorked === 0) {
    socket.cork();
    process.nextTick(() => socket.uncork());
  }
  // HTTP/1.0 has no chunks.
  socket?.write(request.httpVersion === '1.0' ? event : `${Buffer.byteLength(event).toString(16)}\r\n${event}\r\n`);
}

export function endStream(response: ServerResponse): void {
  for (const event of END_EVENTS.split(/(?<=\n\n)/u)) writeEvent(response, event);
  response.end();
}

export function toEvent(delta: object, finishReason: string | null = null): string {
  const choices = [{ index: 0, delta, logprobs: null, finish_reason: finishReason }];
  return `data: ${JSON.stringify({ ...HEAD, object: 'chat.completion.chunk', choices })}\n\n`;
}
