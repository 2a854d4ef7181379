const api = {
  target: process.env.GATEWAY ?? 'http://127.0.0.1:8080',
  // Vite leaves the page's response open when the gateway dies, so the page would notice only after
  // 45 s.
  configure(proxy) {
    proxy.on('proxyRes', (upstream, _request, response) => upstream.on('error', () => response.destroy()));
  },
};

// biome-ignore lint/style/noDefaultExport: Vite reads the default export
export default { server: { host: '127.0.0.1', proxy: { '/api': api } } };
