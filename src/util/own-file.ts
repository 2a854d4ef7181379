/**
 * The file that this code runs from. In a bundle, that is the bundle: one of CommonJS has `__filename` and an empty `import.meta`.
 * A global `__filename` is no file: `node --eval` and workers with `eval` have one.
 */
export const OWN_FILE: string = typeof __filename === 'string' && __filename !== globalThis.__filename ? __filename : import.meta.filename;
