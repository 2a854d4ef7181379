// biome-ignore lint/style/noDefaultExport: Vite reads the default export
export default { server: { host: '127.0.0.1', proxy: { '/api': process.env.GATEWAY ?? 'http://127.0.0.1:8080' } } };
