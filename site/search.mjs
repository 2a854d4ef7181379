/**
 * The options of MiniSearch, which VitePress uses both to build the index and to search it.
 *
 * The manual ranks above the API reference, except in a search for the exact name of an export. For
 * that, the title of an API page and a query of one word both get an extra term, such as `api:Jobs`.
 * This term matches only in full and in the same case, so `jobs` still finds the manual first.
 *
 * An option of the main entry point ranks like the manual in a search for its name. Other entry
 * points have options of the same name, whose shorter texts would otherwise rank higher.
 *
 * VitePress sends these functions to the browser as text, so they cannot use anything outside them.
 */
export const MINI_SEARCH = {
  options: {
    tokenize: (text, field) => {
      const words = text.split(/[\n\r\p{Z}\p{P}]+/u);
      const isQuery = field === undefined;
      if (!isQuery && field !== 'title') return words;
      const pattern = isQuery ? /^\s*(\w+)(?:\(\))?\s*$/ : /^(?:Class|Function|Interface|Type Alias|Variable): (\w+)/;
      const name = pattern.exec(text)?.[1];
      return name === undefined ? words : [...words, `api:${name}`];
    },
    processTerm: (term) => (term.startsWith('api:') ? term : term.toLowerCase()),
  },
  searchOptions: {
    prefix: (term) => !term.startsWith('api:'),
    fuzzy: (term) => (term.startsWith('api:') ? false : 0.2),
    boostDocument: (id, term, { title }) => {
      if (term.startsWith('api:')) return 100;
      const isNamedMember = title.replace(/\W+$/, '').toLowerCase() === term;
      if (isNamedMember && /^\/api\/rpcnet\/interfaces\/\w+Options\./.test(id)) return 1;
      return /^\/(api|CHANGELOG|docs\/internals)/.test(id) ? 0.3 : 1;
    },
  },
};
