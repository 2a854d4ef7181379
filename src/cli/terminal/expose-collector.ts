import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

/**
 * Does what `node --expose-gc` does, for `noteDeadBodies`. Only a command may call this, because it
 * owns its process. V8 reads this flag when it creates a context.
 */
export function exposeCollector(): void {
  if ('gc' in globalThis) return;
  try {
    setFlagsFromString('--expose-gc');
    Object.assign(globalThis, { gc: runInNewContext('gc') });
    setFlagsFromString('--no-expose-gc');
  } catch {
    // A runtime other than Node.js may lack this flag, and the command works without it.
  }
}
