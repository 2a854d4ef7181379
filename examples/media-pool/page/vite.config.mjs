import { fileURLToPath } from 'node:url';

const api = {
  target: process.env.GATEWAY ?? 'http://127.0.0.1:8080',
  // Vite leaves the page's response open when the gateway dies, so a download would hang.
  configure(proxy) {
    proxy.on('proxyRes', (upstream, _request, response) => upstream.on('error', () => response.destroy()));
  },
};

// The template is a package of its own, in which `rpcnet` is not installed.
const alias = { 'rpcnet/browser': fileURLToPath(new URL('../../../dist/browser.js', import.meta.url)) };

// biome-ignore lint/style/noDefaultExport: Vite reads the default export
export default { resolve: { alias }, server: { host: '127.0.0.1', proxy: { '/api': api } } };
