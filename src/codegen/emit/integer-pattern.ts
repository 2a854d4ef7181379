/**
 * Returns a regular expression that matches the decimal integers in a range. It is needed because
 * bigints are sent as strings, and JSON Schema applies `minimum` and `maximum` only to numbers. A
 * bound of `undefined` leaves that end open.
 */
export function integerPattern(min: bigint | undefined, max: bigint | undefined): string {
  if (min === undefined && max === undefined) return '^-?[0-9]+$';
  const negative = naturals(max === undefined || max >= 0n ? 1n : -max, min === undefined ? undefined : -min);
  const others = naturals(min === undefined || min < 0n ? 0n : min, max);
  return `^(?:${[...negative.map((digits) => `-${digits}`), ...others].join('|')})$`;
}

/**
 * Covers a range of non-negative integers with patterns such as `12[3-7][0-9]{2}`, each as wide as
 * possible.
 */
function naturals(from: bigint, to: bigint | undefined): string[] {
  if (to === undefined) {
    const digits = String(from).length;
    return [...naturals(from, 10n ** BigInt(digits) - 1n), `[1-9][0-9]{${digits},}`];
  }
  const blocks: string[] = [];
  for (let start = from; start <= to; ) {
    let free = 0;
    let size = 1n;
    for (; start > 0n && start % (size * 10n) === 0n && start + size * 10n - 1n <= to; free++) size *= 10n;
    const head = start / size;
    const first = head % 10n;
    const fitting = first + (to - start + 1n) / size - 1n;
    const last = fitting < 9n ? fitting : 9n;
    blocks.push(
      `${head < 10n ? '' : head / 10n}${first === last ? first : `[${first}-${last}]`}${free === 0 ? '' : `[0-9]{${free}}`}`,
    );
    start += (last - first + 1n) * size;
  }
  return blocks;
}
