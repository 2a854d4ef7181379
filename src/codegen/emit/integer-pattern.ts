/**
 * Returns a regular expression that matches the decimal integers in a range. It is needed because
 * bigints are sent as strings, and JSON Schema applies `minimum` and `maximum` only to numbers. A
 * bound of `undefined` leaves that end open.
 */
export function integerPattern(min: bigint | undefined, max: bigint | undefined): string {
  if (min === undefined && max === undefined) return '^-?[0-9]+$';
  const negativePatterns = naturalRangePatterns(
    max === undefined || max >= 0n ? 1n : -max,
    min === undefined ? undefined : -min,
  );
  const nonNegativePatterns = naturalRangePatterns(min === undefined || min < 0n ? 0n : min, max);
  return `^(?:${[...negativePatterns.map((digits) => `-${digits}`), ...nonNegativePatterns].join('|')})$`;
}

/**
 * Covers a range of non-negative integers with patterns such as `12[3-7][0-9]{2}`, each as wide as
 * possible.
 */
function naturalRangePatterns(from: bigint, to: bigint | undefined): string[] {
  if (to === undefined) {
    const digitCount = String(from).length;
    return [...naturalRangePatterns(from, 10n ** BigInt(digitCount) - 1n), `[1-9][0-9]{${digitCount},}`];
  }
  const blockPatterns: string[] = [];
  for (let blockStart = from; blockStart <= to; ) {
    let freeDigitCount = 0;
    let blockSize = 1n;
    for (
      ;
      blockStart > 0n && blockStart % (blockSize * 10n) === 0n && blockStart + blockSize * 10n - 1n <= to;
      freeDigitCount++
    )
      blockSize *= 10n;
    const leadingDigits = blockStart / blockSize;
    const lowestDigit = leadingDigits % 10n;
    const maxFittingDigit = lowestDigit + (to - blockStart + 1n) / blockSize - 1n;
    const highestDigit = maxFittingDigit < 9n ? maxFittingDigit : 9n;
    blockPatterns.push(
      `${leadingDigits < 10n ? '' : leadingDigits / 10n}${lowestDigit === highestDigit ? lowestDigit : `[${lowestDigit}-${highestDigit}]`}${freeDigitCount === 0 ? '' : `[0-9]{${freeDigitCount}}`}`,
    );
    blockStart += (highestDigit - lowestDigit + 1n) * blockSize;
  }
  return blockPatterns;
}
