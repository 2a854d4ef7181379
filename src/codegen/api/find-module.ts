import { ResolverFactory } from 'oxc-resolver';
import { toSlashes } from './find-inputs.ts';

/**
 * Returns a function that finds the types of an import as the compiler does: in packages and `@types`, in workspaces, by `imports` of
 * package.json and by `paths` of tsconfig.json. It caches what it has read, so each run needs a new one.
 */
export function createModuleFinder(): (file: string, specifier: string) => string | undefined {
  const resolver = new ResolverFactory({ tsconfig: 'auto', conditionNames: CONDITIONS });
  // A tsconfig.json that cannot be read, as in a package whose base is not installed, must not hide the packages.
  const withoutAliases = resolver.cloneWithOptions({ conditionNames: CONDITIONS });
  const forCommonJs = resolver.cloneWithOptions({ conditionNames: COMMONJS_CONDITIONS });
  return (file, specifier) => {
    const find = (one: ResolverFactory): string | undefined => one.resolveDtsSync(file, specifier).path;
    const path = find(resolver) ?? find(withoutAliases) ?? find(forCommonJs);
    return path && toSlashes(path);
  };
}

const CONDITIONS = ['types', 'import', 'node'];
const COMMONJS_CONDITIONS = ['types', 'require', 'node'];
