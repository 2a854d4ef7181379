import { RetryBudget } from '../../rpc/retry/retry-budget.ts';

/** How many second attempts the calls of one service may make. */
export interface Budgets {
  /** For all second attempts, except those of `hedges`. */
  readonly retries: RetryBudget;
  /** For second attempts because the first one takes longer than usual. Absent when that is off. */
  readonly hedges: RetryBudget | undefined;
}

/**
 * The budgets of each service that a client calls, so that a failing service does not spend those
 * of the others.
 */
export class ServiceBudgets {
  readonly #byService = new Map<string, Budgets>();
  readonly #isHedging: boolean;

  constructor({ hedging }: { readonly hedging: boolean }) {
    this.#isHedging = hedging;
  }

  of(service: string): Budgets {
    let budgets = this.#byService.get(service);
    if (budgets === undefined) {
      budgets = {
        retries: new RetryBudget(),
        hedges: this.#isHedging ? new RetryBudget({ callsPerRetry: 20, reserve: 1 }) : undefined,
      };
      this.#byService.set(service, budgets);
    }
    return budgets;
  }

  /** The retries of the service that has the fewest left. */
  retriesLeft(now: number): number {
    const left = [...this.#byService.values()].map(({ retries }) => retries.left(now));
    return left.length > 0 ? Math.min(...left) : new RetryBudget().left(now);
  }
}
