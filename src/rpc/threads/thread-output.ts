/**
 * Forwards what a worker thread prints to the process's stdout and stderr. Node.js does that too,
 * but it delays each write until the thread's event loop has processed the acknowledgement of the
 * previous write. A thread that is busy computing would therefore appear to print nothing.
 */
import type { Writable } from 'node:stream';

/** The control message that carries one write of a thread to stdout or stderr. */
export interface OutputMessage {
  readonly kind: 'output';
  readonly stream: 'stdout' | 'stderr';
  readonly bytes: Uint8Array;
}

/**
 * Returns a shared counter of the bytes that a thread has printed and the server's thread has not
 * yet written.
 */
export function createBacklog(): Int32Array {
  return new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT));
}

/**
 * Called in the worker thread to post every write to stdout or stderr immediately. The thread
 * blocks while the backlog is too large, like a process that writes to a full pipe.
 */
export function redirectOutput(backlog: Int32Array, post: (message: OutputMessage) => void): void {
  for (const streamName of ['stdout', 'stderr'] as const) {
    const sendChunk = (chunk: string | Uint8Array, encoding: BufferEncoding): void => {
      // The bytes are copied, because posting a view would clone its whole underlying buffer.
      const bytes = new Uint8Array(typeof chunk === 'string' ? Buffer.from(chunk, encoding) : chunk);
      for (
        let backlogBytes = Atomics.load(backlog, 0);
        backlogBytes > MAX_BACKLOG_BYTES;
        backlogBytes = Atomics.load(backlog, 0)
      )
        Atomics.wait(backlog, 0, backlogBytes);
      Atomics.add(backlog, 0, bytes.length + WRITE_OVERHEAD_BYTES);
      post({ kind: 'output', stream: streamName, bytes });
    };
    // The existing stream objects are patched instead of replaced, because the console or a
    // preloaded logger may already hold references to them.
    const writable: Writable = process[streamName];
    writable._write = (chunk, encoding, done) => {
      sendChunk(chunk, encoding);
      done();
    };
    writable._writev = (chunks, done) => {
      for (const { chunk, encoding } of chunks) sendChunk(chunk, encoding);
      done();
    };
  }
}

/** On the server's thread: writes what a thread has printed. */
export function writeOutput({ stream, bytes }: OutputMessage, backlog: Int32Array): void {
  const onWritten = (): void => {
    Atomics.sub(backlog, 0, bytes.length + WRITE_OVERHEAD_BYTES);
    Atomics.notify(backlog, 0);
  };
  const writable = process[stream];
  // No callback is passed, because programs that capture their output replace `write` with a
  // function that may never call it.
  writable.write(Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length));
  if (!writable.writableNeedDrain) return onWritten();
  DRAIN_PROMISES.set(writable, DRAIN_PROMISES.get(writable) ?? nextDrain(writable));
  void DRAIN_PROMISES.get(writable)?.then(onWritten);
}

function nextDrain(writable: Writable): Promise<void> {
  return new Promise((resolve) => {
    const endWait = (): void => {
      writable.off('drain', endWait).off('close', endWait);
      DRAIN_PROMISES.delete(writable);
      resolve();
    };
    writable.on('drain', endWait).on('close', endWait);
  });
}

/**
 * The promise of each stream's next `drain` event. All writes that wait for a stream share it, so
 * that the stream needs only one listener.
 */
const DRAIN_PROMISES = new WeakMap<Writable, Promise<void>>();

const MAX_BACKLOG_BYTES = 1_048_576;
/** The approximate memory that a posted message takes in addition to its bytes. */
const WRITE_OVERHEAD_BYTES = 256;
