/** The longest earlier text that a text begins with. */
export interface EarlierTurn {
  /** The worker that got it last. */
  readonly nodeId: string;
  /** Whether the text is the same again, and adds nothing. */
  readonly isRepeated: boolean;
}

/**
 * Remembers which worker got each text, to recognize the later turns of a conversation: they begin with the whole text of an earlier one.
 *
 * Only hashes are kept, in a direct-mapped table of 1 MB, in which a new text replaces the one in its slot. A Map would be too slow,
 * because every position of a text is looked up.
 */
export class EarlierTurns {
  /** For each slot, the hash and the length of a text. */
  readonly #texts = new Int32Array(2 * SLOTS);
  readonly #nodeIds = new Array<string>(SLOTS);

  /** Looks a text up. Call `remember` with the worker that gets it. */
  find(text: string): { readonly earlier: EarlierTurn | undefined; readonly remember: (nodeId: string) => void } {
    const texts = this.#texts;
    const length = Math.min(text.length, MAX_TEXT_LENGTH);
    let hash = 0x811c9dc5 | 0;
    let found = -1;
    for (let i = 0; i < length; i++) {
      hash = Math.imul(hash ^ text.charCodeAt(i), 0x01000193);
      const slot = slotOf(hash);
      if (texts[2 * slot] === hash && texts[2 * slot + 1] === i + 1) found = slot;
    }
    // A text that is cut off may go on differently.
    const isRepeated = texts[2 * found + 1] === length && length < MAX_TEXT_LENGTH;
    return {
      earlier: found < 0 ? undefined : { nodeId: this.#nodeIds[found] as string, isRepeated },
      remember: this.#rememberer(hash, length),
    };
  }

  #rememberer(hash: number, length: number): (nodeId: string) => void {
    const slot = slotOf(hash);
    return (nodeId) => {
      this.#texts.set([hash, length], 2 * slot);
      this.#nodeIds[slot] = nodeId;
    };
  }
}

/** Fibonacci hashing: the last character hardly changes the high bits of an FNV hash. */
function slotOf(hash: number): number {
  return Math.imul(hash, 0x9e3779b1) >>> (32 - SLOT_BITS);
}

const SLOT_BITS = 16;
const SLOTS = 2 ** SLOT_BITS;
/** How many characters of a text are read. */
export const MAX_TEXT_LENGTH = 262_144;
