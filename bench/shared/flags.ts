/** The value of a flag as a whole number of at least 1. Anything else ends the process. */
export function positive(flag: string, text: string): number {
  return /^[1-9]\d*$/u.test(text)
    ? Number(text)
    : exitWith(`Expected --${flag} to be a whole number of at least 1, got ${text}`);
}

/** The parts that `--only` selects, or all of them without the flag. An unknown name ends the process. */
export function selectParts<TPart extends string>(parts: readonly TPart[], only: string | undefined): TPart[] {
  const selected = parts.filter((part) => (only ?? part) === part);
  return selected.length > 0 ? selected : exitWith(`Expected --only to be one of ${parts.join(', ')}, got ${only}`);
}

/** Ends the process with the exit code of a wrong command line. */
export function exitWith(message: string): never {
  console.error(message);
  process.exit(2);
}
