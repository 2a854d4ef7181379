// Finds gaps in a page of the API reference, in the Markdown that TypeDoc writes.

/** A heading, the declaration below it, and the first character of what follows. */
const DECLARATION = /^#+ (.*)\n\n```ts\n([^`]*)```\n*(?=(.?))/gm;

/** Returns the functions and methods, and their overloads, whose signature no description follows. */
export function undescribedFunctions(markdown: string): string[] {
  return declarationsOf(markdown)
    .filter(({ heading }) => /\(\)\??$|^Call Signature$/.test(heading))
    .filter(({ next }) => ['', '#', '*'].includes(next))
    .map(({ code }) => code.split(/[<(]/)[0]);
}

/** Returns the declarations and parameters whose type shows the word `object` instead of properties. */
export function hiddenObjectTypes(markdown: string): string[] {
  const declarations = declarationsOf(markdown)
    .filter(({ heading, code }) => !heading.startsWith('Example') && /(?<!['"])\bobject\b(?!\??:)/.test(code))
    .map(({ heading }) => heading);
  const parameters = [...markdown.matchAll(/^\| (?:\.\.\.)?`(.+?)` \|.*`object`/gm)].map(([, name]) => name);
  return [...declarations, ...parameters];
}

function declarationsOf(markdown: string): { heading: string; code: string; next: string }[] {
  return [...markdown.matchAll(DECLARATION)].map(([, heading, code, next]) => ({ heading, code, next }));
}
