/** The version of this package. It is not read from package.json, which bundles do not have. */
export const VERSION = '0.12.0';
