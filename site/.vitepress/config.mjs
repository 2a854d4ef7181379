import { readFileSync } from 'node:fs';
import { posix } from 'node:path';
import { API_ENTRIES } from '../api-entries.mjs';
import { linksOf } from '../check-menus.mjs';
import { MINI_SEARCH } from '../search.mjs';

/** A page's name in the sidebar is its title. */
const titleOf = (page) => /^# (.*)/m.exec(readFileSync(`${page}.md`, 'utf8'))[1];
const group = (text, pages) => ({ text, items: pages.map((page) => ({ text: titleOf(page), link: `/${page}` })) });

const index = readFileSync('docs/README.md', 'utf8');
const sectionOf = (heading) => index.split(/^## /m).find((section) => section.startsWith(`${heading}\n`));
const itemsOf = (markdown) =>
  [...markdown.matchAll(/\[(.+?)\]\((.+?)\.md\)/g)].map(([, text, page]) => ({
    text,
    link: posix.join('/docs', page),
  }));
/** Each item of a section's list is a group of the sidebar. */
const groupsOf = (heading) =>
  [...sectionOf(heading).matchAll(/^- \*\*(.+?):\*\*(.*)/gm)].map(([, text, links]) => ({
    text,
    collapsed: true,
    items: itemsOf(links),
  }));

/** The sidebar has the sections of the manual's index. */
const manual = [
  group('Start', ['README', 'docs/README', 'docs/concepts']),
  { text: 'Guide', collapsed: false, items: itemsOf(sectionOf('Guide')) },
  { text: 'How-to', items: groupsOf('How-to') },
  { text: 'Reference', items: groupsOf('Reference') },
];

/** The pages in the tables of the index, in its order. */
const listed = [...readFileSync('docs/internals/README.md', 'utf8').matchAll(/^\| \[.+?\]\((.+?)\.md\)/gm)].map(
  ([, page]) => page,
);
const internals = group(
  'Internals',
  ['README', ...listed].map((page) => posix.join('docs/internals', page)),
);

const sidebar = {
  ...Object.fromEntries(internals.items.map(({ link }) => [link, [internals]])),
  '/api/': [{ text: 'API reference', items: API_ENTRIES.map(({ name }) => ({ text: name, link: `/api/${name}/` })) }],
  '/': manual,
};
const sidebarLinks = new Set(linksOf(Object.values(sidebar).flat()));

export default {
  title: 'RpcNet',
  description: 'Typed RPC for Node.js, with a cluster built in.',
  srcDir: 'pages',
  outDir: 'dist',
  head: [['link', { rel: 'icon', href: '/icon.svg' }]],
  // The same anchors as on GitHub, so that one link works in both places.
  markdown: {
    anchor: {
      slugify: (heading) =>
        heading
          .toLowerCase()
          .replace(/[^\p{L}\p{N} _-]/gu, '')
          .replaceAll(' ', '-'),
    },
  },
  // The search index is large, and loaded only for a search.
  vite: { build: { chunkSizeWarningLimit: 2_000, assetsInlineLimit: 0 } },
  // For a page outside the sidebar, VitePress would offer the sidebar's first page as the next one.
  transformPageData: ({ relativePath, frontmatter }) => {
    const link = `/${relativePath.replace(/(index)?\.md$/, '')}`;
    if (!sidebarLinks.has(link) && link !== '/api/') frontmatter.next = false;
  },
  themeConfig: {
    logo: '/icon.svg',
    search: { provider: 'local', options: { detailedView: true, miniSearch: MINI_SEARCH } },
    notFound: {
      title: 'Page not found',
      quote: 'The manual has no page at this address. The page may have moved, so try the search.',
      linkText: 'Go to the home page',
      linkLabel: 'Go to the home page',
    },
    outline: [2, 3],
    nav: [
      { text: 'Guide', link: '/docs/guide/1-first-cluster', activeMatch: '/docs/guide/' },
      { text: 'How-to', link: '/docs/README#how-to', activeMatch: '/docs/how-to/' },
      { text: 'Reference', link: '/docs/README#reference', activeMatch: '/docs/reference/' },
      { text: 'API', link: '/api/', activeMatch: '/api/' },
      { text: 'Internals', link: '/docs/internals/README' },
      { text: 'Changelog', link: '/CHANGELOG' },
    ],
    sidebar,
  },
};
