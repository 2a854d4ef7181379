// The files that a reader makes of the TypeScript blocks of a page.
// - A block after a sentence that ends with "`name.ts`:" or "`folder/name.tsx`:" is that file. Definitions are generated into `generated`.
// - A block that begins with "// continues name.ts" is appended to that file.
// - Any other block is a file of its own.
// - A page may use a file of another page if it names the file in a link to that page, as in [`name.ts`](other.md).
import assert from 'node:assert/strict';
import { dirname, join } from 'node:path';
import { readDocument } from '../unit/docs/markdown.ts';

/** The files that a reader has at the end of a page, or without continuations only those that it names. */
export function filesOf(
  page: string,
  { hasContinuations }: { readonly hasContinuations: boolean },
): Map<string, string> {
  const text = readDocument(page);
  const files = new Map<string, string>();
  for (const [, name = '', other = ''] of text.matchAll(/\[`([\w.-]+\.ts)`\]\(([\w./-]+\.md)/g)) {
    const code = blocksOf(readDocument(join(dirname(page), other))).find((block) => block.name === name)?.code;
    if (code !== undefined) files.set(name, code);
  }
  const own = new Set<string>();
  for (const { name, code, line } of blocksOf(text)) {
    const continued = /^\/\/ continues (\S+\.ts)/.exec(code)?.[1];
    if (!hasContinuations && name === undefined) continue;
    if (continued !== undefined)
      files.set(continued, (files.get(continued) ?? assert.fail(`${page}:${line} continues no file`)) + code);
    // A later version of a file is compiled beside the first.
    else
      files.set(
        name === undefined || own.has(name) ? `line-${line}${/extends Service\b/.test(code) ? '.rpc' : ''}.ts` : name,
        code,
      );
    if (name !== undefined) own.add(name);
  }
  return files;
}

function blocksOf(text: string): { readonly name: string | undefined; readonly code: string; readonly line: number }[] {
  return [...text.matchAll(/(?:`([\w./-]+\.tsx?)`:\n\n)?^ *```(?:tsx?|typescript)\n([\s\S]*?)^ *```$/gm)].map(
    (match) => ({
      name: match[1],
      code: match[2] ?? '',
      line: text.slice(0, match.index).split('\n').length,
    }),
  );
}
