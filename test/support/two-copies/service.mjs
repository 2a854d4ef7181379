import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { z } from 'zod';

/** Loads the entry points of the built package in `folder`, and returns all their exports. */
export async function loadCopy(folder) {
  const entries = ['index', 'cluster', 'http', 'admin', 'opentelemetry', 'generated'];
  const modules = entries.map((entry) => import(pathToFileURL(join(folder, `dist/${entry}.js`))));
  return Object.assign({}, ...(await Promise.all(modules)));
}

export function defineEcho({ defineService, stream }, text = z.string()) {
  return defineService('Echo', {
    echo: { input: text, output: z.string() },
    count: { input: z.number(), output: stream(z.number()) },
  });
}

export const handler = {
  echo: (text) => text,
  async *count(length) {
    for (let index = 0; index < length; index++) yield index;
  },
};

/** The service for `threaded()`. It accepts only short texts, so that a test can cause a refusal. */
// biome-ignore lint/style/noDefaultExport: threaded() loads the default export of a module.
export default async function loadService(folder) {
  return defineEcho(await loadCopy(folder), z.string().max(5)).implement(handler);
}
