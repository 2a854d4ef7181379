import { readFileSync } from 'node:fs';
import { posix } from 'node:path';

const { name, exports } = JSON.parse(readFileSync('package.json', 'utf8'));

/**
 * The entry points that the API reference describes: all that the package exports, except the one
 * that only generated code imports.
 */
export const API_ENTRIES = Object.entries(exports)
  .filter(([path]) => path !== './package.json' && path !== './generated')
  .map(([path, files]) => ({ name: posix.join(name, path), declarations: files.default.replace(/\.js$/, '.d.ts') }));
