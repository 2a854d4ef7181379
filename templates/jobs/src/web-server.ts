// Serves the page and /login, and leaves every other path to the gateway.
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import type { HttpGateway } from 'rpcnet/http';
import { deletedCookie } from './login.ts';

const { env } = process;
const pageFiles = new Map([
  ['/', { type: 'text/html', body: readFileSync('dist-page/index.html') }],
  ['/main.js', { type: 'text/javascript', body: readFileSync('dist-page/main.js') }],
  ['/style.css', { type: 'text/css', body: readFileSync('dist-page/style.css') }],
]);

export async function startWebServer(gateway: HttpGateway): Promise<Server> {
  // An idle connection must outlast the proxy's, and an upload may take an hour.
  const server = createServer({ keepAliveTimeout: 620_000, requestTimeout: 3_600_000 }, (request, response) => {
    const [path = ''] = (request.url ?? '').split('?');
    const file = pageFiles.get(path);
    response.setHeader('content-security-policy', "script-src 'self'; frame-ancestors 'none'");
    // Caches do not know that a cookie makes a response private.
    response.setHeader('cache-control', 'no-store');
    if (file) response.writeHead(200, { 'content-type': `${file.type}; charset=utf-8` }).end(file.body);
    else if (path === '/login') serveLogin(request, response);
    else gateway.listener(request, response);
  });
  await once(server.listen(Number(env.PORT ?? 8080), env.HTTP_HOST || '127.0.0.1'), 'listening');
  return server;
}

function serveLogin({ method }: IncomingMessage, response: ServerResponse): void {
  // Another site cannot send DELETE, so it cannot log a user out.
  if (method === 'DELETE') response.writeHead(204, { 'set-cookie': deletedCookie() }).end();
  else if (env.LOGIN_URL) response.writeHead(302, { location: env.LOGIN_URL }).end();
  else response.writeHead(404, { 'content-type': 'text/plain' }).end('There is no login yet: set LOGIN_URL.');
}
