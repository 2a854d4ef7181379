import { readFileSync } from 'node:fs';
import { posix } from 'node:path';

/** A page's name in the sidebar is its title. */
const titleOf = (page) => /^# (.*)/m.exec(readFileSync(`${page}.md`, 'utf8'))[1];
const group = (text, pages) => ({ text, items: pages.map((page) => ({ text: titleOf(page), link: `/${page}` })) });

const guide = [
  group('Start', [
    'README',
    'docs/how-to/install',
    'docs/concepts',
    'docs/how-to/tutorial',
    'examples/README',
    'docs/how-to/from-rust',
  ]),
  group('Write a service', [
    'docs/how-to/streams',
    'docs/reference/errors',
    'docs/reference/types',
    'docs/how-to/without-generator',
    'docs/how-to/threads',
    'docs/how-to/interceptors',
    'docs/how-to/testing',
    'docs/how-to/development',
    'docs/reference/generator',
    'docs/how-to/changing-a-service',
  ]),
  group('Call a service', [
    'docs/how-to/applications',
    'docs/reference/call-options',
    'docs/reference/retries',
    'docs/reference/async-context',
    'docs/how-to/server-and-client',
  ]),
  group('Run a cluster', [
    'docs/how-to/workers',
    'docs/how-to/microservices',
    'docs/how-to/state',
    'docs/reference/failures',
    'docs/how-to/membership',
  ]),
  group('Serve HTTP', [
    'docs/how-to/http',
    'docs/how-to/browser',
    'docs/how-to/models',
    'docs/how-to/files',
    'docs/how-to/python-workers',
    'docs/how-to/bullmq',
  ]),
  group('Go to production', [
    'docs/how-to/certificates',
    'docs/how-to/deployment',
    'docs/how-to/shutdown',
    'SECURITY',
    'docs/reference/limits',
    'docs/reference/transports',
  ]),
  group('Monitor and debug', ['docs/how-to/operating', 'docs/reference/command-line', 'docs/how-to/troubleshooting']),
  group('Reference', [
    'docs/reference/metrics',
    'docs/reference/performance',
    'docs/reference/compatibility',
    'docs/reference/upgrading',
    'CHANGELOG',
  ]),
];

/** The pages in the tables of the index, in its order. */
const listed = [...readFileSync('docs/internals/README.md', 'utf8').matchAll(/^\| \[.+?\]\((.+?)\.md\)/gm)].map(
  ([, page]) => page,
);
const internals = group(
  'Internals',
  ['README', ...listed].map((page) => posix.join('docs/internals', page)),
);

const entries = [
  '',
  '/cluster',
  '/http',
  '/browser',
  '/models',
  '/testing',
  '/admin',
  '/opentelemetry',
  '/codegen',
].map((name) => `rpcnet${name}`);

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
  themeConfig: {
    logo: '/icon.svg',
    search: {
      provider: 'local',
      options: {
        detailedView: true,
        miniSearch: {
          searchOptions: { boostDocument: (id) => (/^\/(api|CHANGELOG|docs\/internals)/.test(id) ? 0.3 : 1) },
        },
      },
    },
    outline: [2, 3],
    nav: [
      { text: 'Guide', link: '/docs/how-to/install' },
      { text: 'API', link: '/api/', activeMatch: '/api/' },
      { text: 'Internals', link: '/docs/internals/README' },
      { text: 'Changelog', link: '/CHANGELOG' },
    ],
    sidebar: {
      ...Object.fromEntries(internals.items.map(({ link }) => [link, [internals]])),
      '/api/': [{ text: 'API reference', items: entries.map((name) => ({ text: name, link: `/api/${name}/` })) }],
      '/': guide,
    },
  },
};
