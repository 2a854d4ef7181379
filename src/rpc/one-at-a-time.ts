import type { IncomingMessage, ServerResponse } from 'node:http';

/** Answers requests of `node:http`. */
export type HttpListener = (request: IncomingMessage, response: ServerResponse) => void;

/**
 * Passes on the requests of each connection one after another, and closes a connection on which too many wait.
 *
 * A client may send thousands of requests without waiting for an answer (pipelining). Node.js hands them all out at once, and a response that still waits for
 * the socket gets no `close` event when the client leaves: what was begun for it would never end.
 */
export function oneAtATime(listener: HttpListener): HttpListener {
  const queues = new WeakMap<object, { waiting: number }>();
  return (request, response) => {
    if (response.socket !== null) return listener(request, response);
    const { socket } = request;
    const queue = queues.get(socket) ?? { waiting: 0 };
    queues.set(socket, queue);
    if (++queue.waiting > MAX_WAITING) return void socket.destroy();
    response.once('socket', () => {
      queue.waiting--;
      // Node.js is still handing over the socket.
      queueMicrotask(() => {
        if (!socket.destroyed) listener(request, response);
      });
    });
  };
}

const MAX_WAITING = 32;
