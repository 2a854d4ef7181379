import { existsSync } from 'node:fs';
import { join } from 'node:path';

/**
 * Throws if a link of the sidebar or of the top bar has no Markdown page in `folder`. VitePress
 * checks only the links in the text of the pages.
 */
export function checkMenus({ nav, sidebar }, folder) {
  const deadLinks = [...new Set(linksOf([...nav, ...Object.values(sidebar).flat()]))].filter(
    (link) => !existsSync(join(folder, `${link.replace(/#.*/, '').replace(/\/$/, '/index')}.md`)),
  );
  if (deadLinks.length > 0)
    throw new Error(
      `The menus link to pages that the site lacks: ${deadLinks.join(', ')}. ` +
        'Add the pages, or correct the links in docs/README.md or site/.vitepress/config.mjs.',
    );
}

/** The links of menu entries, at any depth. */
export function linksOf(entries) {
  return entries.flatMap(({ link, items = [] }) => [...(link === undefined ? [] : [link]), ...linksOf(items)]);
}
