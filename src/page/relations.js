/** @typedef {readonly [from: string, to: string]} Relation Two roles. The empty one stands for callers outside the cluster. */

/** Which role calls which. Once a relation is sure it stays, so that nothing in the picture moves when the calls pause. */
export class Relations {
  /** @type {Map<string, number>} How often in a row each was seen. */
  #times = new Map();

  /**
   * To be called with each new overview. The first one is believed at once, except for outside calls to a role that members call too: it
   * covers so short a time that some of the members' calls often seem to come from outside.
   *
   * @param {readonly Relation[]} relations
   */
  note(relations) {
    const isFirst = this.#times.size === 0;
    const calledByMembers = new Set(relations.flatMap(([from, to]) => (from === '' ? [] : [to])));
    const seen = new Map(relations.map((relation) => [relation.join('\n'), relation]));
    for (const [key, [from, to]] of seen) {
      const isDoubtful = from === '' && calledByMembers.has(to);
      this.#times.set(key, isFirst && !isDoubtful ? SURE : (this.#times.get(key) ?? 0) + 1);
    }
    for (const [key, times] of this.#times) if (times < SURE && !seen.has(key)) this.#times.delete(key);
  }

  /** @returns {readonly Relation[]} */
  sure() {
    return [...this.#times].filter(([, times]) => times >= SURE).map(([key]) => /** @type {[string, string]} */ (key.split('\n')));
  }
}

/** Nodes report at different moments, so calls may seem to come from elsewhere for a second. */
const SURE = 3;
