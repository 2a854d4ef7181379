import { readFileSync, writeFileSync } from 'node:fs';

/** Replaces what stands in a page between `<!-- COMMAND -->` and `<!-- end -->`: the results of that command. */
export function updatePage(path: string, command: string, results: string): void {
  const [start, end] = [`<!-- ${command} -->\n`, '<!-- end -->'];
  const page = readFileSync(path, 'utf8');
  const from = page.indexOf(start) + start.length;
  const to = page.indexOf(end, from);
  if (from < start.length || to === -1) throw new Error(`${path} has no place for the results: ${start}${end}`);
  writeFileSync(path, `${page.slice(0, from)}\n${results}\n\n${page.slice(to)}`);
}
