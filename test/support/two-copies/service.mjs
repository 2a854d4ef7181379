import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { z } from 'zod';

/** Loads the entry points of the built package in `folder`, and returns all their exports. */
export async function loadCopy(folder) {
  const entries = ['index', 'cluster', 'generated'];
  const modules = entries.map((entry) => import(pathToFileURL(join(folder, `dist/${entry}.js`))));
  return Object.assign({}, ...(await Promise.all(modules)));
}

export function defineEcho({ defineService, stream }) {
  return defineService('Echo', {
    echo: { input: z.string(), output: z.string() },
    count: { input: z.number(), output: stream(z.number()) },
  });
}

export const handler = {
  echo: (text) => text,
  async *count(length) {
    for (let index = 0; index < length; index++) yield index;
  },
};

/** The service for `threaded()`. */
// biome-ignore lint/style/noDefaultExport: threaded() loads the default export of a module.
export default async function loadService(folder) {
  return defineEcho(await loadCopy(folder)).implement(handler);
}
