// The least that an HTTP hop in Node.js costs: `node bare-hop.mjs PORT UPSTREAM_PORT...` pipes each request to the next upstream.
// Plain JavaScript, because a TypeScript loader would add to the memory that is measured.
import http from 'node:http';

const [port, ...upstreams] = process.argv.slice(2).map(Number);
const agent = new http.Agent({ keepAlive: true });
let count = 0;

const server = http.createServer({ keepAliveTimeout: 120_000 }, (request, response) => {
  const { method, url: path, headers } = request;
  const upstream = { host: '127.0.0.1', port: upstreams[count++ % upstreams.length] };
  const outgoing = http.request({ ...upstream, method, path, headers, agent }, (incoming) => {
    incoming.on('error', () => response.destroy()).pipe(response.writeHead(incoming.statusCode, incoming.headers));
  });
  request.pipe(outgoing.on('error', () => response.destroy()));
  response.on('close', () => response.writableFinished || outgoing.destroy());
});
server.listen({ port, host: '127.0.0.1', backlog: 2_048 });
