import type { ImportExtension } from '../emit/file-writer.ts';
import { tsconfigFor } from './tsconfig.ts';

/**
 * The extension that fits the nearest `tsconfig.json` at or above a folder: `ts` where TypeScript
 * allows or rewrites it, `none` where a bundler or CommonJS resolves files, `js` everywhere else
 * and without a tsconfig. Where that tsconfig only refers to others, the one that includes the
 * folder counts, else the first.
 */
export function importExtensionFor(folder: string): ImportExtension {
  const options = tsconfigFor(folder)?.options;
  if (options === undefined) return 'js';
  if (options.allowImportingTsExtensions === true || options.rewriteRelativeImportExtensions === true) return 'ts';
  const module = String(options.module).toLowerCase();
  const byModule = module === 'preserve' ? 'bundler' : module === 'commonjs' ? 'node10' : '';
  return ['bundler', 'node10', 'node'].includes(String(options.moduleResolution ?? byModule).toLowerCase())
    ? 'none'
    : 'js';
}
