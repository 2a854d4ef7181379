/**
 * @typedef {readonly [from: string, to: string]} Relation Two roles. The empty one stands for
 * callers outside the cluster.
 */

/**
 * Which role calls which. Once a relation is sure it stays, so that nothing in the picture moves
 * when the calls pause.
 */
export class Relations {
  /** @type {Map<string, number>} How often in a row each was seen. */
  #times = new Map();
  /** @type {Map<string, Relation>} */
  #sure = new Map();

  /**
   * To be called with each new overview. Members report their calls, so those are believed at once.
   * Outside calls are inferred from what no member reports, and must appear in several overviews in
   * a row.
   *
   * @param {readonly Relation[]} relations
   */
  note(relations) {
    const calledByMembers = new Set([...this.sure(), ...relations].flatMap(([from, to]) => (from === '' ? [] : [to])));
    const before = this.#times;
    this.#times = new Map();
    for (const relation of relations) {
      const [from, to] = relation;
      const key = relation.join('\n');
      const times = (before.get(key) ?? 0) + 1;
      this.#times.set(key, times);
      if (from !== '' || times >= (calledByMembers.has(to) ? SURE_BESIDE_MEMBERS : SURE)) this.#sure.set(key, relation);
    }
  }

  /** @returns {readonly Relation[]} */
  sure() {
    return [...this.#sure.values()];
  }
}

/** Nodes report at different moments, so calls may seem to come from elsewhere for a second. */
const SURE = 3;
/**
 * The first and last calls of a member that joins or leaves are in no report, and stay in the rates
 * for up to four overviews.
 */
const SURE_BESIDE_MEMBERS = 6;
