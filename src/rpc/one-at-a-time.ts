import { AsyncResource } from 'node:async_hooks';
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { setImmediate } from 'node:timers';

/**
 * Passes on the requests of each connection one after another, and closes a connection on which
 * more than 32 wait. `gateway.listener` does so by itself. Put it around the listener of a
 * framework that calls `gateway.fetch`.
 *
 * A client may send thousands of requests without waiting for a response (pipelining). Node.js
 * hands them all out at once, and a response that still waits for the socket gets no `close` event
 * when the client leaves: what was begun for it would never end.
 *
 * @example
 * createServer(oneAtATime(getRequestListener(app.fetch))).listen(8080);
 */
export function oneAtATime(
  listener: (request: IncomingMessage, response: ServerResponse) => void,
): (request: IncomingMessage, response: ServerResponse) => void {
  const queues = new WeakMap<object, { waiting: number }>();
  return (request, response) => {
    if (response.socket !== null) return listener(request, response);
    const { socket } = request;
    const queue = queues.get(socket) ?? { waiting: 0 };
    queues.set(socket, queue);
    if (++queue.waiting > MAX_WAITING) return disconnect(socket);
    // Otherwise it would run in the async context of the request before it.
    const scope = new AsyncResource('RpcHttpRequest');
    response.once('socket', () => {
      queue.waiting--;
      // Node.js is still handing over the socket, and other clients go first.
      setImmediate(() => {
        if (!socket.destroyed) scope.runInAsyncScope(() => listener(request, response));
      });
    });
  };
}

/**
 * When the socket closes, Node.js makes an error for each of up to thousands of requests. Their
 * stack traces would block the event loop.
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

const MAX_WAITING = 32;
