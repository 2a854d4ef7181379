/** A place where earlier texts part from a text, or end. */
export interface Fork {
  /** How many blocks come before it. */
  readonly blocks: number;
  /** How many earlier texts have these blocks. */
  readonly texts: number;
  /** With how many different blocks they go on, apart from the one of the text itself. */
  readonly otherWays: number;
}

/**
 * A radix tree of the latest texts. Adding a text takes one step for each fork on its path, however many texts the tree has.
 *
 * A text is a list of block hashes, each of which covers all blocks before it too.
 */
export class PrefixTree {
  readonly #maxSize: number;
  readonly #root: Branch = { parent: undefined, key: 0, hashes: new Int32Array(), blocks: 0, texts: 0, children: new Map() };
  /** Where each text ends, the oldest first. */
  readonly #ends: Branch[] = [];

  constructor(maxSize: number) {
    this.#maxSize = maxSize;
  }

  get size(): number {
    return this.#ends.length;
  }

  /** Adds a text, and drops the oldest one if the tree is full. Returns the forks of the text, the shortest beginning first. */
  add(hashes: Int32Array): Fork[] {
    const forks: Fork[] = [];
    let branch = this.#root;
    for (;;) {
      const child = branch.blocks < hashes.length ? branch.children.get(hashes[branch.blocks] as number) : undefined;
      const { blocks, texts, children } = branch;
      if (blocks > 0 && texts > (child?.texts ?? 0)) forks.push({ blocks, texts, otherWays: children.size - (child ? 1 : 0) });
      branch.texts++;
      if (blocks === hashes.length) break;
      if (child) branch = splitAt(child, commonBlocks(hashes, child.hashes, blocks + 1));
      else branch = attach({ parent: branch, key: hashes[blocks] as number, hashes, blocks: hashes.length, texts: 0, children: new Map() });
    }
    if (this.#ends.push(branch) > this.#maxSize) remove(this.#ends.shift() as Branch);
    return forks;
  }
}

/** How many blocks two texts have in common at their beginning, if that is known to be at least `atLeast`. */
export function commonBlocks(a: Int32Array, b: Int32Array, atLeast = 0): number {
  let [low, high] = [atLeast, Math.min(a.length, b.length)];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (a[middle] === b[middle]) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** A beginning that texts have: the first `blocks` of `hashes`. */
interface Branch {
  parent: Branch | undefined;
  /** Among the children of its parent: the hash of its first own block. */
  key: number;
  readonly hashes: Int32Array;
  readonly blocks: number;
  texts: number;
  readonly children: Map<number, Branch>;
}

function attach(branch: Branch): Branch {
  branch.parent?.children.set(branch.key, branch);
  return branch;
}

/** Returns the part of a branch up to `blocks`. The rest becomes its child. */
function splitAt(branch: Branch, blocks: number): Branch {
  if (blocks >= branch.blocks) return branch;
  const { parent, key, hashes, texts } = branch;
  const upper = attach({ parent, key, hashes, blocks, texts, children: new Map() });
  branch.parent = upper;
  branch.key = hashes[blocks] as number;
  attach(branch);
  return upper;
}

/** Removes one text. A branch at which no text forks or ends any more is merged with its child, so that the tree stays small. */
function remove(end: Branch): void {
  for (let branch: Branch | undefined = end; branch; branch = branch.parent) {
    const { parent, key, children } = branch;
    if (--branch.texts === 0) parent?.children.delete(key);
    const [only] = children.size === 1 ? children.values() : [];
    if (parent === undefined || only?.texts !== branch.texts) continue;
    only.parent = parent;
    only.key = key;
    attach(only);
  }
}
