// Fails a test file whose process outlives its tests, as when a failed assertion has left a server open. scripts/run-tests.mjs preloads it.
// --test-force-exit would also end such a file, but would hide a leak in one that passes.
import { isMainThread } from 'node:worker_threads';

const GRACE_MS = Number(process.env.RPCNET_TEST_EXIT_MS ?? 30_000);
/** Also the file through which a folder's tests with real sockets run. */
const TEST_FILE = /\.test\.ts$|\b(?:integration|slow)\+[\w-]+\.mjs$/u;

// The processes and threads that a test starts inherit the preload.
if (
  isMainThread &&
  process.env.NODE_TEST_CONTEXT &&
  process.send === undefined &&
  TEST_FILE.test(process.argv[1] ?? '')
) {
  const { after } = await import('node:test');
  // The time runs from after the other hooks, which may block for long while they delete folders.
  after(() => void setImmediate(() => setTimeout(exit, GRACE_MS).unref()));
}

function exit() {
  console.error(
    `The tests ended ${GRACE_MS} ms ago, but these keep the process alive: ${process.getActiveResourcesInfo().join(', ')}`,
  );
  process.exit(1);
}
