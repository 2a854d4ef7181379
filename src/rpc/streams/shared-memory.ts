/**
 * Received bytes are often views of memory that other messages use too. If the application
 * transferred it to a worker thread, those messages would become empty. So it is marked as Node.js
 * marks its own pool. The codecs are pure and cannot do that themselves.
 */

import Module from 'node:module';
import type { ByteReader } from '../../base/util/byte-reader.ts';
import { OWN_FILE } from '../../base/util/own-file.ts';
import { MAX_FRAME_PAYLOAD_BYTES } from '../wire/frame.ts';

/** Prepares a reader whose values go to the application. */
export function forApplication(reader: ByteReader): ByteReader {
  reader.protect = protect;
  return reader;
}

function protect(memory: Buffer, viewBytes: number): boolean {
  // Such a value was joined from several frames, in memory that no later message uses. Transferring
  // it saves a large copy.
  if (viewBytes > MAX_FRAME_PAYLOAD_BYTES) return false;
  workerThreads ??= Module.createRequire(OWN_FILE)('node:worker_threads') as WorkerThreads;
  workerThreads.markAsUntransferable(memory.buffer);
  return true;
}

type WorkerThreads = typeof import('node:worker_threads');

/** Loaded at its first use, because it takes 50 KB of heap. */
let workerThreads: WorkerThreads | undefined;
