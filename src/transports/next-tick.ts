import { runInThisContext } from 'node:vm';

/**
 * The `process.nextTick` of Node.js itself. Jest gives each test file a copy of `process`, and its
 * fake timers replace the function there, possibly before the package is loaded. Calls would hang.
 */
export const nextTick: typeof process.nextTick = runInThisContext('process.nextTick');
