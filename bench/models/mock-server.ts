// A model server without a model: it answers a chat at once, or streams `max_tokens` chunks at the pace of a real one. Prints its URL.
import { createServer, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { json } from 'node:stream/consumers';

const TOKEN_INTERVAL_MS = 20;
const HEAD = { id: 'chatcmpl-0123456789abcdef0123456789abcdef', created: 1_800_000_000, model: 'mock' };

const server = createServer(async (request, response) => {
  if (request.url === '/v1/models') return sendJson(response, { object: 'list', data: [{ id: 'mock', object: 'model' }] });
  if (request.url !== '/v1/chat/completions') return void response.writeHead(404).end();
  const { stream, max_tokens } = (await json(request)) as { stream?: boolean; max_tokens: number };
  if (stream) return streamTokens(response, max_tokens);
  const choices = [{ index: 0, message: { role: 'assistant', content: ' token' }, finish_reason: 'stop' }];
  sendJson(response, { ...HEAD, object: 'chat.completion', choices, usage: { prompt_tokens: 9, completion_tokens: 1, total_tokens: 10 } });
});
server.keepAliveTimeout = 60_000;
server.listen(0, '127.0.0.1', () => console.log(`http://127.0.0.1:${(server.address() as AddressInfo).port}/v1`));

function sendJson(response: ServerResponse, value: object): void {
  response.setHeader('content-type', 'application/json').end(JSON.stringify(value));
}

function streamTokens(response: ServerResponse, count: number): void {
  response.setHeader('content-type', 'text/event-stream').write(toEvent({ role: 'assistant' }));
  let sent = 0;
  const timer = setInterval(() => {
    response.write(toEvent({ content: ' token' }));
    if (++sent < count) return;
    clearInterval(timer);
    response.end(`${toEvent({}, 'length')}data: [DONE]\n\n`);
  }, TOKEN_INTERVAL_MS);
}

function toEvent(delta: object, finishReason: string | null = null): string {
  const choices = [{ index: 0, delta, finish_reason: finishReason }];
  return `data: ${JSON.stringify({ ...HEAD, object: 'chat.completion.chunk', choices })}\n\n`;
}
