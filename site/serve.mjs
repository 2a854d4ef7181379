import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { preview } from 'vite';

const BUILT_SITE = 'site/dist';

/** Serves the site on loopback. The server of VitePress has no such option, so this is Vite's. */
export async function serve(port) {
  await preview({
    root: 'site',
    appType: 'mpa',
    preview: { host: '127.0.0.1', port, strictPort: true },
    plugins: [{ name: 'not-found-page', configurePreviewServer: addNotFoundPage }],
  });
  process.stdout.write(`The manual is at http://127.0.0.1:${port}/\n`);
}

/** Vite's own 404 response is empty, so a browser would show its error page. */
function addNotFoundPage({ middlewares }) {
  // Vite calls this function after it has added the handlers that serve files and that turn `/page`
  // into `/page.html`. The second one throws for an address with a broken percent-encoding.
  return () => {
    middlewares.use((request, response, next) => (isPage(request.url) ? next() : sendNotFoundPage(response)));
    // Connect recognizes a handler of errors by its four parameters.
    // biome-ignore lint/complexity/useMaxParams: Connect sets the parameters
    middlewares.use((error, _request, response, next) =>
      error instanceof URIError ? redirectToNotFoundPage(response) : next(error),
    );
  };
}

function isPage(url) {
  const path = join(BUILT_SITE, decodeURIComponent(url.split('?')[0]));
  return path.endsWith('.html') && existsSync(path);
}

function sendNotFoundPage(response) {
  response.writeHead(404, { 'content-type': 'text/html; charset=utf-8' });
  response.end(readFileSync(join(BUILT_SITE, '404.html')));
}

/** The scripts of VitePress also throw at an address that they cannot decode, so the browser must leave it. */
function redirectToNotFoundPage(response) {
  response.writeHead(302, { location: '/not-found' });
  response.end();
}
