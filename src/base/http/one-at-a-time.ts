import { AsyncResource } from 'node:async_hooks';
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { setImmediate } from 'node:timers';

/**
 * Wraps an HTTP request listener so that it receives the requests of each connection one after
 * another. A connection on which more than 32 requests are waiting is closed. `gateway.listener`
 * already does this. Use this function around the listener of a framework that calls
 * `gateway.fetch`.
 *
 * With HTTP pipelining, a client can send thousands of requests without waiting for a response.
 * Node.js passes all of them to the listener at once. A response that is still queued for the
 * socket gets no `close` event when the client disconnects, so the work that was started for it
 * would never be cancelled.
 *
 * @example
 * createServer(oneAtATime(getRequestListener(app.fetch))).listen(8080);
 */
export function oneAtATime(
  listener: (request: IncomingMessage, response: ServerResponse) => void,
): (request: IncomingMessage, response: ServerResponse) => void {
  const queuesBySocket = new WeakMap<object, { waiting: number }>();
  return (request, response) => {
    if (response.socket !== null) return listener(request, response);
    const { socket } = request;
    const queue = queuesBySocket.get(socket) ?? { waiting: 0 };
    queuesBySocket.set(socket, queue);
    if (++queue.waiting > MAX_WAITING_REQUESTS) return disconnect(socket);
    // Captures the async context of this request. Without it, the listener would run in the context
    // of the previous request on the connection.
    const asyncScope = new AsyncResource('RpcHttpRequest');
    response.once('socket', () => {
      queue.waiting--;
      // The listener is deferred because Node.js is still assigning the socket to the response, and
      // so that other clients are served in between.
      setImmediate(() => {
        if (!socket.destroyed) asyncScope.runInAsyncScope(() => listener(request, response));
      });
    });
  };
}

/**
 * Destroys the socket, with stack traces turned off during its `close` event. Node.js then creates
 * an error for each queued request, and capturing thousands of stack traces would block the event
 * loop.
 */
function disconnect(socket: Socket): void {
  if (socket.destroyed) return;
  const { stackTraceLimit } = Error;
  socket.prependOnceListener('close', () => {
    Error.stackTraceLimit = 0;
  });
  socket.once('close', () => {
    Error.stackTraceLimit = stackTraceLimit;
  });
  socket.destroy();
}

const MAX_WAITING_REQUESTS = 32;
