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
  return (file, specifier) => {
    const path = resolver.resolveDtsSync(file, specifier).path ?? withoutAliases.resolveDtsSync(file, specifier).path;
    return path && toSlashes(path);
  };
}

const CONDITIONS = ['types', 'import', 'node'];
