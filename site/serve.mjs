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
    plugins: [
      { name: 'slash-redirects', configurePreviewServer: addSlashRedirects },
      { name: 'not-found-page', configurePreviewServer: addNotFoundPage },
    ],
  });
  process.stdout.write(`The manual is at http://127.0.0.1:${port}/\n`);
}

/** Redirects an address that lacks a slash at its end, or has one too many. VitePress would show an empty article there. */
function addSlashRedirects({ middlewares }) {
  middlewares.use((request, response, next) => {
    const [, path, query] = /^([^?]*)(.*)$/.exec(request.url);
    const page = findIntendedPage(path);
    return page === undefined ? next() : redirect(response, page + query);
  });
}

function findIntendedPage(path) {
  // A browser takes an address that begins with two slashes for another host.
  if (/^\/[/\\]/.test(path) || isPage(`${path}.html`)) return undefined;
  const isFolder = isPage(`${path}/index.html`);
  if (!path.endsWith('/')) return isFolder ? `${path}/` : undefined;
  const file = path.replace(/(\.html)?\/+$/, '.html');
  return !isFolder && isPage(file) ? file : undefined;
}

/** Vite's own 404 response is empty, so a browser would show its error page. */
function addNotFoundPage({ middlewares }) {
  // Vite calls this function after it has added the handlers that serve files and that turn `/page`
  // into `/page.html`. The second one throws for an address with a broken percent-encoding.
  return () => {
    middlewares.use((request, response, next) => (isPage(request.url) ? next() : sendNotFoundPage(response)));
    // The scripts of VitePress also throw at an address that they cannot decode, so the browser must
    // leave it. Connect recognizes a handler of errors by its four parameters.
    // biome-ignore lint/complexity/useMaxParams: Connect sets the parameters
    middlewares.use((error, _request, response, next) =>
      error instanceof URIError ? redirect(response, '/not-found') : next(error),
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

function redirect(response, location) {
  response.writeHead(302, { location });
  response.end();
}
