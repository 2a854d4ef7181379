import { runInThisContext } from 'node:vm';

/**
 * The real `process.nextTick` of Node.js. Jest gives each test file a copy of `process`, and its
 * fake timers replace `nextTick` on that copy, possibly before this package is loaded. With the
 * fake function, output would never be flushed and calls would hang.
 */
export const nextTick: typeof process.nextTick = runInThisContext('process.nextTick');
