const group = (text, pages) => ({ text, items: Object.entries(pages).map(([text, link]) => ({ text, link: `/${link}` })) });

const guide = [
  group('Start', {
    'Quick start': 'README',
    Concepts: 'docs/concepts',
    'Add it to a project': 'docs/getting-started',
    'Cluster tutorial': 'docs/tutorial',
    Examples: 'examples/README',
    'Coming from Rust': 'docs/from-rust',
  }),
  group('Services', {
    'Services and streams': 'docs/streams',
    'The generator': 'docs/generator',
    Types: 'docs/types',
    'Without the generator': 'docs/without-generator',
    'Servers and clients': 'docs/server-and-client',
    Errors: 'docs/errors',
    'Interceptors and metadata': 'docs/interceptors',
    HTTP: 'docs/http',
    Testing: 'docs/testing',
  }),
  group('Clusters', {
    'Pools of workers': 'docs/workers',
    'Serving models': 'docs/models',
    'Files and long jobs': 'docs/files',
    'Services that compute': 'docs/threads',
    Routing: 'docs/routing',
    'Running a cluster': 'docs/membership',
    Failures: 'docs/failures',
  }),
  group('Production', {
    Deployment: 'docs/deployment',
    Security: 'SECURITY',
    Operating: 'docs/operating',
    Metrics: 'docs/metrics',
    Transports: 'docs/transports',
    Limits: 'docs/limits',
    Performance: 'docs/performance',
    Compatibility: 'docs/compatibility',
    Troubleshooting: 'docs/troubleshooting',
  }),
];

const internals = group('For contributors', {
  Contributing: 'CONTRIBUTING',
  Architecture: 'docs/internals/architecture',
  Glossary: 'docs/internals/glossary',
  Protocol: 'docs/internals/protocol',
  'Interceptors in detail': 'docs/internals/interceptors',
  'Transports in detail': 'docs/internals/transports',
  'Clusters in detail': 'docs/internals/membership',
  'Routing in detail': 'docs/internals/routing',
  SWIM: 'docs/internals/swim',
  'The QUIC engine': 'native/README',
  'Security model': 'docs/internals/security-model',
  Robustness: 'docs/internals/robustness',
  Simulation: 'docs/internals/simulation',
  Benchmarks: 'bench/README',
});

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
      '/api/': [group('API reference', Object.fromEntries(entries.map((name) => [name, `api/${name}/`])))],
      '/': guide,
    },
  },
};
