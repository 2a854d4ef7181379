/** Converts a name such as `dataItems` or `data-items` to `DataItems`. */
export function toPascalCase(text: string): string {
  const joinedWords = text.replace(/[^A-Za-z0-9]+(.)?/gu, (_, next: string | undefined) => next?.toUpperCase() ?? '');
  return joinedWords.slice(0, 1).toUpperCase() + joinedWords.slice(1);
}

/**
 * Returns the first of `base`, `base2`, `base3` and so on that is not in `taken`, and adds it
 * there.
 */
export function claimName(taken: Set<string>, base: string): string {
  let name = base;
  for (let i = 2; taken.has(name); i++) name = `${base}${i}`;
  taken.add(name);
  return name;
}
