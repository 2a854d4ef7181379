import { readFileSync } from 'node:fs';

/** A page's name in the sidebar is its title. */
const titleOf = (page) => /^# (.*)/m.exec(readFileSync(`${page}.md`, 'utf8'))[1];
const group = (text, pages) => ({ text, items: pages.map((page) => ({ text: titleOf(page), link: `/${page}` })) });

const guide = [
  group('Start', ['README', 'docs/concepts', 'docs/getting-started', 'docs/tutorial', 'examples/README', 'docs/from-rust']),
  group('Services', [
    'docs/streams',
    'docs/generator',
    'docs/types',
    'docs/without-generator',
    'docs/server-and-client',
    'docs/errors',
    'docs/interceptors',
    'docs/http',
    'docs/testing',
  ]),
  group('Clusters', [
    'docs/workers',
    'docs/applications',
    'docs/models',
    'docs/files',
    'docs/threads',
    'docs/microservices',
    'docs/routing',
    'docs/membership',
    'docs/failures',
  ]),
  group('Production', [
    'docs/deployment',
    'SECURITY',
    'docs/operating',
    'docs/metrics',
    'docs/transports',
    'docs/limits',
    'docs/performance',
    'docs/compatibility',
    'docs/upgrading',
    'docs/troubleshooting',
  ]),
];

const internals = group('For contributors', [
  'CONTRIBUTING',
  'docs/internals/architecture',
  'docs/internals/glossary',
  'docs/internals/protocol',
  'docs/internals/interceptors',
  'docs/internals/transports',
  'docs/internals/membership',
  'docs/internals/routing',
  'docs/internals/swim',
  'native/README',
  'docs/internals/security-model',
  'docs/internals/robustness',
  'docs/internals/simulation',
  'bench/README',
]);

const entries = ['', '/cluster', '/http', '/models', '/testing', '/admin', '/opentelemetry', '/codegen'].map((name) => `rpcnet${name}`);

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
      options: { detailedView: true, miniSearch: { searchOptions: { boostDocument: (id) => (id.startsWith('/api/') ? 0.3 : 1) } } },
    },
    outline: [2, 3],
    nav: [
      { text: 'Guide', link: '/README' },
      { text: 'API', link: '/api/', activeMatch: '/api/' },
      { text: 'Internals', link: '/CONTRIBUTING' },
      { text: 'Changelog', link: '/CHANGELOG' },
    ],
    sidebar: {
      ...Object.fromEntries(internals.items.map(({ link }) => [link, [internals]])),
      '/api/': [{ text: 'API reference', items: entries.map((name) => ({ text: name, link: `/api/${name}/` })) }],
      '/': guide,
    },
  },
};
