import { RpcError } from '../../base/errors/rpc-error.ts';

/**
 * Tracks why the latest join through each seed address failed, and which have not responded yet.
 */
export class JoinFailures {
  readonly #errorsByLabel = new Map<string, RpcError>();
  readonly #pendingLabels = new Set<string>();

  /**
   * One line for each failed or silent address, sorted, and cut off after
   * {@link MAX_FAILURE_LINES}.
   */
  get lines(): readonly string[] {
    const silentSeedLines = [...this.#pendingLabels]
      .filter((label) => !this.#errorsByLabel.has(label))
      .map((label) => `${label}: no answer yet`);
    const failureLines = [
      ...[...this.#errorsByLabel].map(([label, error]) => `${label}: ${error.message}`),
      ...silentSeedLines,
    ].sort();
    return failureLines.length <= MAX_FAILURE_LINES
      ? failureLines
      : [...failureLines.slice(0, MAX_FAILURE_LINES), `${failureLines.length - MAX_FAILURE_LINES} more`];
  }

  has(label: string): boolean {
    return this.#errorsByLabel.has(label);
  }

  begin(label: string): void {
    this.#pendingLabels.add(label);
  }

  set(label: string, error: RpcError): void {
    this.#pendingLabels.delete(label);
    this.#errorsByLabel.set(label, error);
  }

  delete(label: string): void {
    this.#pendingLabels.delete(label);
    this.#errorsByLabel.delete(label);
  }

  keepOnly(labels: ReadonlySet<string>): void {
    for (const label of this.#errorsByLabel.keys()) if (!labels.has(label)) this.#errorsByLabel.delete(label);
  }

  /**
   * Returns the error for a join that has timed out: `UNAVAILABLE` if no seed was reached, and
   * otherwise `DEADLINE_EXCEEDED`.
   */
  timeoutError(timeoutMs: number, reasons: string): RpcError {
    const areAllUnreachable = [...this.#errorsByLabel.values()].every((error) => error.code === 'UNAVAILABLE');
    const errorHeadline = areAllUnreachable ? 'No seed could be reached' : 'The join did not finish';
    return new RpcError(
      areAllUnreachable ? 'UNAVAILABLE' : 'DEADLINE_EXCEEDED',
      `${errorHeadline} within ${timeoutMs} ms (${reasons}). Check that the seeds run and their addresses are right`,
    );
  }
}

const MAX_FAILURE_LINES = 10;
