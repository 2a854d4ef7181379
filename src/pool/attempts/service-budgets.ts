import { RetryBudget } from '../../rpc/retry/retry-budget.ts';

/** The budgets that limit the extra attempts of one service's calls. */
export interface Budgets {
  /**
   * The budget for retries. It also pays for a parallel attempt that starts because the worker of
   * the first attempt is stuck or ejected.
   */
  readonly retries: RetryBudget;
  /**
   * The budget for parallel attempts that start because the first attempt is slower than usual.
   * Undefined if the option `hedging` is off.
   */
  readonly hedges: RetryBudget | undefined;
}

/**
 * Keeps separate retry budgets for each service that a client calls, so that a failing service
 * cannot use up the retries of the others.
 */
export class ServiceBudgets {
  readonly #budgetsByService = new Map<string, Budgets>();
  readonly #isHedging: boolean;

  constructor({ hedging }: { readonly hedging: boolean }) {
    this.#isHedging = hedging;
  }

  of(service: string): Budgets {
    let budgets = this.#budgetsByService.get(service);
    if (budgets === undefined) {
      budgets = {
        retries: new RetryBudget(),
        hedges: this.#isHedging ? new RetryBudget({ callsPerRetry: 20, reserve: 1 }) : undefined,
      };
      this.#budgetsByService.set(service, budgets);
    }
    return budgets;
  }

  /** Returns the number of remaining retries of the service that has the fewest left. */
  retriesLeft(now: number): number {
    const retriesPerService = [...this.#budgetsByService.values()].map(({ retries }) => retries.left(now));
    return retriesPerService.length > 0 ? Math.min(...retriesPerService) : new RetryBudget().left(now);
  }
}
