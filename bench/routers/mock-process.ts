// Serves the OpenAI chat API of mock engines on loopback. Arguments: their settings as JSON, then a port for each.
// SIGUSR2 hangs the engines, while /health still responds.
import { createServer, type ServerResponse } from 'node:http';
import { json } from 'node:stream/consumers';
import { type ChatRequest, MockEngine } from './mock-engine.ts';
import { token } from './text.ts';

const HEAD = { id: 'chatcmpl-0123456789abcdef0123456789abcdef', created: 1_800_000_000, model: 'mock' };
const COMPLETION = {
  ...HEAD,
  object: 'chat.completion',
  choices: [{ index: 0, message: { role: 'assistant', content: token(0) }, finish_reason: 'stop' }],
  usage: { prompt_tokens: 9, completion_tokens: 1, total_tokens: 10 },
};
const [BEFORE_TEXT, AFTER_TEXT] = toEvent({ content: '@' }).split('@');

const [settings = '', ...ports] = process.argv.slice(2);
for (const port of ports) serve(new MockEngine(JSON.parse(settings)), Number(port));

function serve(engine: MockEngine, port: number): void {
  const models = { object: 'list', data: [{ id: 'mock', object: 'model' }] };
  const pages: Record<string, object> = { '/health': {}, '/stats': engine.stats, '/v1/models': models };
  process.on('SIGUSR2', () => {
    engine.isHung = true;
  });
  createServer({ keepAliveTimeout: 120_000 }, async (request, response) => {
    const page = pages[request.url ?? ''];
    if (page) return sendJson(response, page);
    if (request.url !== '/v1/chat/completions') return void response.writeHead(404).end();
    const body = (await json(request).catch(() => undefined)) as ChatRequest | undefined;
    if (!body) return void response.writeHead(400).end();
    // A request without a stream is answered at once, so that its time is the router's.
    return body.stream ? stream(engine, body, response) : sendJson(response, COMPLETION);
  }).listen({ port, host: '127.0.0.1', backlog: 2_048 });
}

/** As vLLM does: the headers at once, the role with the first token. */
function stream(engine: MockEngine, body: ChatRequest, response: ServerResponse): void {
  response.writeHead(200, { 'content-type': 'text/event-stream' }).flushHeaders();
  let role = toEvent({ role: 'assistant', content: '' });
  const cancel = engine.submit(body, (text, isLast) => {
    const events = role + BEFORE_TEXT + text + AFTER_TEXT;
    role = '';
    if (isLast) response.end(`${events}${toEvent({}, 'stop')}data: [DONE]\n\n`);
    else response.write(events);
  });
  response.on('close', cancel);
}

function sendJson(response: ServerResponse, value: object): void {
  response.setHeader('content-type', 'application/json').end(JSON.stringify(value));
}

function toEvent(delta: object, finishReason: string | null = null): string {
  const choices = [{ index: 0, delta, logprobs: null, finish_reason: finishReason }];
  return `data: ${JSON.stringify({ ...HEAD, object: 'chat.completion.chunk', choices })}\n\n`;
}
