/**
 * Finds what `declare module` blocks add to interfaces (module augmentation). The generator sends
 * only the properties of an interface's own declaration. It refuses the others instead of sending
 * them, because such blocks often add what must stay in the process, such as a session's token.
 */

import type { TSInterfaceDeclaration } from 'oxc-parser';
import { findOrAdd } from '../../base/util/lists.ts';
import type { Declaration, DefinitionFile, Scope } from './definition-files.ts';
import { Diagnostics } from './diagnostic.ts';
import { FileSet, type FileSetOptions } from './file-set.ts';

/** How to find the files with `declare module` blocks. */
export interface AugmentationOptions {
  /**
   * Returns the files of a definition's project that may contain such a block. Installed packages
   * are searched only if `searchesPackages` is set. Default: no file has a block.
   */
  readonly findAugmentingFiles?: (definition: string, searchesPackages: boolean) => readonly string[];
}

/** A declaration in a `declare module` block that TypeScript merges into an interface. */
export interface Augmentation {
  readonly file: DefinitionFile;
  readonly node: TSInterfaceDeclaration;
}

/** Returns the augmentations of an interface in one project. */
export type AugmentationFinder = (declaration: Declaration) => readonly Augmentation[];

/** Returns a function that creates the `AugmentationFinder` of a definition. */
export function createAugmentationFinders(
  options: FileSetOptions & AugmentationOptions,
): (definition: string) => AugmentationFinder {
  // These files are parsed apart from the definitions' own, so that their errors are not reported.
  const files = new FileSet(options, new Diagnostics());
  const indexes = new Map<string, AugmentationIndex>();
  return (definition) => (declaration) => {
    // Searching packages is slow, and a package cannot name an interface of the project.
    const paths = options.findAugmentingFiles?.(definition, declaration.file.isInstalled) ?? [];
    return paths.flatMap((path) => {
      const index = findOrAdd(indexes, path, () => indexFile(files, path));
      return index.get(locationOf(declaration)) ?? [];
    });
  };
}

/** The augmentations in one file, by the location of the interface that they add to. */
type AugmentationIndex = Map<string, Augmentation[]>;

function indexFile(files: FileSet, filePath: string): AugmentationIndex {
  const index: AugmentationIndex = new Map();
  const file = files.load(filePath);
  if (file === undefined) return index;
  for (const [specifier, block] of file.scope.declaredModules) {
    for (const { path, node } of interfacesIn(block, [])) {
      const target = files.resolve(file.scope, { path, meaning: 'type', specifier });
      // A block that defines a module, instead of adding to one, resolves to its own declarations.
      if (target.kind !== 'declaration' || target.declaration.node === node) continue;
      findOrAdd(index, locationOf(target.declaration), () => []).push({ file, node });
    }
  }
  return index;
}

interface NamedInterface {
  /** The names of the enclosing namespaces, followed by that of the interface. */
  readonly path: readonly string[];
  readonly node: TSInterfaceDeclaration;
}

function interfacesIn(scope: Scope, namespacePath: readonly string[]): readonly NamedInterface[] {
  const interfaces: NamedInterface[] = [];
  for (const [name, { node }] of scope.declarations) {
    if (node.type === 'TSInterfaceDeclaration') interfaces.push({ path: [...namespacePath, name], node });
  }
  for (const [name, namespace] of scope.namespaces)
    interfaces.push(...interfacesIn(namespace, [...namespacePath, name]));
  return interfaces;
}

function locationOf({ file, node }: Declaration): string {
  return `${node.start} ${file.source.path}`;
}
