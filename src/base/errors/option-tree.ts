import { unknownOption } from './expect.ts';

/** The names of the options that a function accepts, and the options of each nested object. */
export interface OptionTree {
  readonly names: object;
  /** Whether these options are checked only when they are first used, which may be never. */
  readonly isCheckedLater?: true;
  /** The `names` that are refused in this place, so that no error must advise them. */
  readonly refused?: object;
  readonly nested?: Readonly<Record<string, OptionTree>>;
}

/**
 * Throws if an option is unknown where it was passed, but known at another level of the tree. The
 * error says where the option belongs. Every other mistake is left to the code that reads the
 * options. With a `path`, `options` is the nested object at that path, whose check was put off.
 *
 * @throws RpcError `INVALID_ARGUMENT`
 */
export function expectRightLevels(options: unknown, root: OptionTree, path: readonly string[] = []): void {
  const check = (value: unknown, { names, nested = {} }: OptionTree, prefix: string): void => {
    if (typeof value !== 'object' || value === null) return;
    for (const [key, inner] of Object.entries(value)) {
      const innerTree = Object.hasOwn(nested, key) ? nested[key] : undefined;
      if (innerTree && !innerTree.isCheckedLater) check(inner, innerTree, `${prefix}${key}.`);
      const paths = Object.hasOwn(names, key) ? [] : pathsOf(key, root);
      if (paths.length > 0) throw unknownOption(prefix + key, names, paths);
    }
  };
  const start = path.reduce((tree, name) => tree.nested?.[name] as OptionTree, root);
  check(options, start, path.map((name) => `${name}.`).join(''));
}

/** Returns the paths at which a tree has an option, such as `server.tuning.maxLanes`. */
function pathsOf(key: string, { names, refused = {}, nested = {} }: OptionTree): string[] {
  return [
    ...(Object.hasOwn(names, key) && !Object.hasOwn(refused, key) ? [key] : []),
    ...Object.entries(nested).flatMap(([name, tree]) => pathsOf(key, tree).map((path) => `${name}.${path}`)),
  ];
}
