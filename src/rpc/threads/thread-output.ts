/**
 * Passes what a thread prints to the streams of the process. Node.js does so too, but holds each
 * write back until the thread's event loop has heard that the previous one arrived, so a thread
 * that computes would seem silent.
 */
import type { Writable } from 'node:stream';

/** One write of a thread. */
export interface OutputNote {
  readonly kind: 'output';
  readonly stream: 'stdout' | 'stderr';
  readonly bytes: Uint8Array;
}

/**
 * Returns shared memory that counts what a thread has printed and the process has not yet written.
 */
export function createBacklog(): Int32Array {
  return new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT));
}

/**
 * In the thread: sends every write at once. Like a process with a full pipe, the thread blocks
 * while the backlog is large.
 */
export function redirectOutput(backlog: Int32Array, post: (note: OutputNote) => void): void {
  for (const stream of ['stdout', 'stderr'] as const) {
    const send = (chunk: string | Uint8Array, encoding: BufferEncoding): void => {
      // A view would take all of its memory along.
      const bytes = new Uint8Array(typeof chunk === 'string' ? Buffer.from(chunk, encoding) : chunk);
      for (let size = Atomics.load(backlog, 0); size > MAX_BACKLOG_BYTES; size = Atomics.load(backlog, 0))
        Atomics.wait(backlog, 0, size);
      Atomics.add(backlog, 0, bytes.length + WRITE_OVERHEAD_BYTES);
      post({ kind: 'output', stream, bytes });
    };
    // The streams are kept, because the console or a preloaded logger may already hold them.
    const writable: Writable = process[stream];
    writable._write = (chunk, encoding, done) => {
      send(chunk, encoding);
      done();
    };
    writable._writev = (chunks, done) => {
      for (const { chunk, encoding } of chunks) send(chunk, encoding);
      done();
    };
  }
}

/** On the server's thread: writes what a thread has printed. */
export function writeOutput({ stream, bytes }: OutputNote, backlog: Int32Array): void {
  const onWritten = (): void => {
    Atomics.sub(backlog, 0, bytes.length + WRITE_OVERHEAD_BYTES);
    Atomics.notify(backlog, 0);
  };
  const writable = process[stream];
  // No callback is passed, because programs that capture their output replace `write` with a
  // function that may never call it.
  writable.write(Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length));
  if (!writable.writableNeedDrain) return onWritten();
  DRAINS.set(writable, DRAINS.get(writable) ?? nextDrain(writable));
  void DRAINS.get(writable)?.then(onWritten);
}

function nextDrain(writable: Writable): Promise<void> {
  return new Promise((resolve) => {
    const end = (): void => {
      writable.off('drain', end).off('close', end);
      DRAINS.delete(writable);
      resolve();
    };
    writable.on('drain', end).on('close', end);
  });
}

/** All writes that wait for a stream share one listener. */
const DRAINS = new WeakMap<Writable, Promise<void>>();

const MAX_BACKLOG_BYTES = 1_048_576;
/** About what a message costs beside its bytes. */
const WRITE_OVERHEAD_BYTES = 256;
