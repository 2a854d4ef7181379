/** Counts calls by the name of their method. */
export class MethodCounts {
  #total = 0;
  readonly #countsByName = new Map<string, number>();

  get total(): number {
    return this.#total;
  }

  has(name: string): boolean {
    return this.#countsByName.has(name);
  }

  /** Whether this counts a method that `others` does not count. */
  hasOtherThan(others: MethodCounts): boolean {
    for (const name of this.#countsByName.keys()) if (!others.has(name)) return true;
    return false;
  }

  add(name: string, change: 1 | -1): void {
    const count = (this.#countsByName.get(name) ?? 0) + change;
    if (count === 0) this.#countsByName.delete(name);
    else this.#countsByName.set(name, count);
    this.#total += change;
  }
}
