import { expectInteger, expectNames, invalidArgument } from '../../base/errors/expect.ts';
import type { Runtime } from '../../rpc/runtime/runtime.ts';

/**
 * The fault that a drill injects, and how long it lasts (`forMs`, at most 600,000 milliseconds).
 */
export type DrillOptions =
  /** The process hangs: it neither responds nor does anything else. */
  | { readonly kind: 'dead'; readonly forMs: number }
  /**
   * The process hangs for `delayMs` again and again, so that everything takes at least that much
   * longer.
   */
  | { readonly kind: 'slow'; readonly delayMs: number; readonly forMs: number };

/**
 * Injects a fault by blocking the event loop of this process. Resolves when the drill is over.
 * @throws RpcError `INVALID_ARGUMENT`
 */
export async function runDrill(
  options: DrillOptions,
  { clock, logger }: Pick<Runtime, 'clock' | 'logger'>,
): Promise<void> {
  expectDrill(options);
  const { kind, forMs } = options;
  const stepMs = kind === 'dead' ? forMs : options.delayMs;
  logger.warn(`DRILL: this process plays ${kind}`, { forMs, ...(kind === 'slow' ? { delayMs: stepMs } : {}) });
  for (let remainingMs = forMs; remainingMs > 0; remainingMs -= stepMs) {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, Math.min(stepMs, remainingMs));
    await new Promise<void>((resolve) => clock.afterInput(resolve));
  }
  logger.warn('DRILL: over');
}

/**
 * Validates the options of a drill.
 * @throws RpcError `INVALID_ARGUMENT`
 */
export function expectDrill(options: DrillOptions): void {
  const { kind, forMs } = options;
  if (kind !== 'dead' && kind !== 'slow') throw invalidArgument('kind', '"dead" or "slow"', kind);
  expectNames('', options, kind === 'dead' ? { kind, forMs } : { kind, forMs, delayMs: true });
  expectInteger('forMs', forMs, 1);
  if (forMs > MAX_DRILL_MS)
    throw invalidArgument('forMs', `at most ${MAX_DRILL_MS}, because a drill cannot be stopped`, forMs);
  if (kind === 'slow') expectInteger('delayMs', options.delayMs, 1);
}

const MAX_DRILL_MS = 600_000;
