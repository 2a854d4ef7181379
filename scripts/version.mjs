// The hook of `npm version`: writes the new version where package.json is not read, and stages those files for npm's commit.
// With --check it writes nothing. That runs before npm changes package.json, so a refusal leaves the work tree clean.
import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';

/** @type {[path: string, replaced: RegExp, expected: string][]} */
const PLACES = [
  [
    'CHANGELOG.md',
    /(?<=^## )Unreleased(?=\s*\n(?!## )\S)/m,
    'a section "## Unreleased" with the notes of this version',
  ],
  ['src/base/util/version.ts', /(?<=VERSION = ')[^']+/, 'the constant VERSION'],
  ['docs/how-to/install.md', /(?<=rpcnet-)\d[\w.-]*(?=\.tgz)/g, 'the name of the tarball'],
  ['examples/embedding-pool/package-lock.json', /(?<="name": "rpcnet",\s+"version": ")[^"]+/, 'the version of rpcnet'],
];

for (const [path, replaced, expected] of PLACES) {
  if (readFileSync(path, 'utf8').search(replaced) >= 0) continue;
  console.error(`${path} lacks ${expected}. Add it, commit, and run npm version again.`);
  process.exit(1);
}
if (!process.argv.includes('--check')) {
  const { version } = JSON.parse(readFileSync('package.json', 'utf8'));
  for (const [path, replaced] of PLACES) writeFileSync(path, readFileSync(path, 'utf8').replace(replaced, version));
  execFileSync('git', ['add', ...PLACES.map(([path]) => path)]);
}
