/**
 * The entry point of a service's worker thread. It loads the module of the service, and serves the
 * calls that the server's thread forwards.
 */
import { createRequire } from 'node:module';
import { isAbsolute, join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { workerData } from 'node:worker_threads';
import { describe } from '../../base/errors/expect.ts';
import type { MethodRegistration, ServiceRegistration } from '../services/service.ts';
import { ThreadCalls } from './thread-calls.ts';
import {
  type ControlToThread,
  isControlMessage,
  type MessageBatch,
  type ServiceSource,
  type ThreadSetup,
} from './thread-link.ts';
import { redirectOutput } from './thread-output.ts';

const threadSetup = workerData as ThreadSetup;
const { port } = threadSetup;
redirectOutput(threadSetup.outputBacklog, (controlMessage) => port.postMessage([controlMessage]));

const earlyBatches: MessageBatch<ControlToThread>[] = [];
// The port is unreferenced while the module loads. If the module awaits a promise that can never
// settle, the thread then exits instead of hanging.
port.on('message', receiveWhileLoading).unref();
await registerTsx();
const calls = new ThreadCalls(threadSetup, await loadMethods(threadSetup.source));
port.off('message', receiveWhileLoading);
port.on('message', (batch) => calls.receive(batch)).ref();
for (const batch of earlyBatches.splice(0)) calls.receive(batch);

function receiveWhileLoading(batch: MessageBatch<ControlToThread>): void {
  if (batch.some((part) => isControlMessage(part) && part.kind === 'exit')) process.exit();
  earlyBatches.push(batch);
}

/**
 * Imports the service's module, and returns the handlers of the methods that the server has
 * announced.
 * @throws Error if the module fails to load, or does not export the announced service
 */
async function loadMethods({ name, url, data, methods }: ServiceSource): Promise<MethodRegistration[]> {
  const { default: outer } = await import(url);
  // A module that was compiled to CommonJS has its default export one level down.
  const defaultExport: unknown = outer?.default ?? outer;
  const service = (await (typeof defaultExport === 'function' ? defaultExport(data) : defaultExport)) as
    | Partial<ServiceRegistration>
    | undefined;
  if (!Array.isArray(service?.methods)) {
    const expectedText = `${name} with its handler, as xService(handler) or implement(handler) returns it, or a function that returns that`;
    throw new Error(`Expected the default export of ${url} to be ${expectedText}, got ${describe(service)}`);
  }
  const servedMethods: readonly MethodRegistration[] = service.methods;
  return methods.map(({ name, kind, fingerprint }) => {
    const matchingMethod = servedMethods.find(({ method }) => method.name === name);
    if (matchingMethod?.method.kind === kind && matchingMethod.method.fingerprint === fingerprint)
      return matchingMethod;
    const problemText = matchingMethod === undefined ? `has no method ${name}` : `has another definition of ${name}`;
    throw new Error(
      `The service ${service.name} of ${url} ${problemText}: give threaded() the definition that the module implements`,
    );
  });
}

/**
 * Registers the tsx loader in this thread if the process was started with tsx. Threads inherit the
 * loaders of the process, but before Node.js 22.14, tsx registers itself only in the main thread.
 */
async function registerTsx(): Promise<void> {
  const nodeFlags = [...process.execArgv, ...(process.env.NODE_OPTIONS ?? '').split(' ')];
  const loaderSpecifier = nodeFlags
    .map((flag) => flag.replace(/^--[\w-]+=/u, ''))
    .find((flag) => /^tsx(?:\/|$)|[\\/]tsx[\\/]dist[\\/]/u.test(flag));
  if (loaderSpecifier === undefined) return;
  const require = createRequire(
    isAbsolute(loaderSpecifier) || loaderSpecifier.startsWith('file:')
      ? loaderSpecifier
      : join(process.cwd(), 'index.js'),
  );
  require('tsx/cjs/api').register();
  // The ESM API is imported by its path, because `require` would load its CommonJS build, which
  // cannot find the loader hooks.
  const manifestPath = require.resolve('tsx/package.json');
  const tsxApi = await import(
    new URL(require(manifestPath).exports['./esm/api'].import.default, pathToFileURL(manifestPath)).href
  );
  tsxApi.register();
}
