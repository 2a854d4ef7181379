import { readFileSync } from 'node:fs';
import { posix } from 'node:path';

/** A page's name in the sidebar is its title. */
const titleOf = (page) => /^# (.*)/m.exec(readFileSync(`${page}.md`, 'utf8'))[1];
const group = (text, pages) => ({ text, items: pages.map((page) => ({ text: titleOf(page), link: `/${page}` })) });

const guide = [
  group('Start', [
    'README',
    'docs/getting-started',
    'docs/concepts',
    'docs/tutorial',
    'examples/README',
    'docs/from-rust',
  ]),
  group('Write a service', [
    'docs/streams',
    'docs/errors',
    'docs/types',
    'docs/without-generator',
    'docs/threads',
    'docs/interceptors',
    'docs/testing',
    'docs/development',
    'docs/generator',
    'docs/changing-a-service',
  ]),
  group('Call a service', [
    'docs/applications',
    'docs/call-options',
    'docs/retries',
    'docs/async-context',
    'docs/server-and-client',
  ]),
  group('Run a cluster', ['docs/workers', 'docs/microservices', 'docs/state', 'docs/failures', 'docs/membership']),
  group('Serve HTTP', ['docs/http', 'docs/browser', 'docs/models', 'docs/files', 'docs/python-workers', 'docs/bullmq']),
  group('Go to production', [
    'docs/certificates',
    'docs/deployment',
    'docs/shutdown',
    'SECURITY',
    'docs/limits',
    'docs/transports',
  ]),
  group('Monitor and debug', ['docs/operating', 'docs/command-line', 'docs/troubleshooting']),
  group('Reference', ['docs/metrics', 'docs/performance', 'docs/compatibility', 'docs/upgrading', 'CHANGELOG']),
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
      { text: 'Guide', link: '/docs/getting-started' },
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
