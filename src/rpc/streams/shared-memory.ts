/**
 * Protects shared receive buffers from being transferred. A received byte array is often a view of
 * memory that other messages use too. If the application transferred that memory to a worker
 * thread, those messages would become empty. So the memory is marked as untransferable, as Node.js
 * does with its own buffer pool. The codecs cannot do this themselves, because they must not import
 * Node.js modules.
 */

import Module from 'node:module';
import type { ByteReader } from '../../base/util/byte-reader.ts';
import { OWN_FILE_PATH } from '../../base/util/own-file.ts';
import { MAX_FRAME_PAYLOAD_BYTES } from '../wire/frame.ts';

/**
 * Configures a reader to protect the shared buffers behind the byte arrays that it decodes. Use it
 * for values that are passed to the application.
 */
export function forApplication(reader: ByteReader): ByteReader {
  reader.protect = protectSharedMemory;
  return reader;
}

function protectSharedMemory(memory: Buffer, viewBytes: number): boolean {
  // A value that is larger than a frame was reassembled in memory that no later message uses. It
  // stays transferable, which saves the application a large copy.
  if (viewBytes > MAX_FRAME_PAYLOAD_BYTES) return false;
  workerThreads ??= Module.createRequire(OWN_FILE_PATH)('node:worker_threads') as WorkerThreads;
  workerThreads.markAsUntransferable(memory.buffer);
  return true;
}

type WorkerThreads = typeof import('node:worker_threads');

/**
 * The module `node:worker_threads`. It is loaded at its first use, because it takes 50 KB of heap.
 */
let workerThreads: WorkerThreads | undefined;
