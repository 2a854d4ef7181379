// `npm run dev`: builds the project and starts its cluster, and does both again after each change.
// This file is JavaScript, because it must also run while the project does not compile.
import { fork, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, statSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

const env = { ...process.env };
const httpHost = env.HTTP_HOST || '127.0.0.1';
// The ports are chosen once, so that an open dashboard survives the restarts.
env.PORT = await choosePort(httpHost, env.PORT || '8080');
env.RPCNET_ADMIN = await chooseAddress(env.RPCNET_ADMIN || '127.0.0.1:9700');
env.SEED ??= await chooseAddress('127.0.0.1:4001');

/** @type {import('node:child_process').ChildProcess | undefined} */
let cluster;
let isStopping = false;
for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => (isStopping = true));

// Polling also works where the system reports no changes, as in folders that a container mounts.
for (let builtVersion; !isStopping; await sleep(200)) {
  if (sourceVersion() === builtVersion) continue;
  if (builtVersion !== undefined) console.log('\nA file has changed. Building…');
  let isBuilt;
  // A file can change during the build, and the generator itself changes the lock files.
  do {
    builtVersion = sourceVersion();
    isBuilt = await build();
  } while (sourceVersion() !== builtVersion && !isStopping);
  if (isStopping) break;
  if (isBuilt) await restartCluster();
  else console.log(`The build failed${cluster?.connected ? ', so the previous version keeps running' : ''}. Save a file to try again.`);
}
await stopCluster();

/** @returns {Promise<boolean>} whether the build has succeeded */
async function build() {
  // On Windows, only a shell can run npm.
  const [code] = await once(spawn('npm run --silent build', { shell: true, stdio: ['ignore', 'inherit', 'inherit'] }), 'exit');
  return code === 0;
}

/** @returns {Promise<void>} */
async function restartCluster() {
  await stopCluster();
  console.log(`The dashboard is at http://${env.RPCNET_ADMIN}`);
  const started = fork('dist/start.js', { env });
  started.on('exit', () => {
    if (cluster === started && !isStopping) console.log('The cluster has stopped. Save a file to start it again.');
  });
  cluster = started;
}

/** @returns {Promise<void>} */
async function stopCluster() {
  const stopped = cluster;
  cluster = undefined;
  if (!stopped?.connected) return;
  stopped.disconnect();
  await once(stopped, 'exit');
}

/** @returns {string} a text that changes whenever a source file is added, saved or removed */
function sourceVersion() {
  try {
    return ['package.json', 'tsconfig.json', ...sourceFiles('src')].map((path) => `${path} ${statSync(path).mtimeMs}`).join();
  } catch (error) {
    // An editor or git is replacing a file just now.
    return String(error);
  }
}

/**
 * Lists the files below a folder, without generated code and the temporary files of editors.
 * @type {(folder: string) => string[]}
 */
function sourceFiles(folder) {
  return readdirSync(folder, { withFileTypes: true })
    .filter(({ name }) => !/^generated$|^[.#]|~$/.test(name))
    .flatMap((entry) => (entry.isDirectory() ? sourceFiles(join(folder, entry.name)) : [join(folder, entry.name)]));
}

/** @type {(address: string) => Promise<string>} */
async function chooseAddress(address) {
  const [, host, port] = /^(.+):(\d+)$/.exec(address) ?? [];
  return port === undefined ? address : `${host}:${await choosePort(host, port)}`;
}

/**
 * Returns the wanted port, or a free port if the wanted port is in use. The cluster reports all other problems.
 * @type {(host: string, wanted: string) => Promise<string>}
 */
async function choosePort(host, wanted) {
  const server = createServer();
  try {
    await once(server.listen(Number(wanted), host.replace(/^\[|\]$/g, '')), 'listening');
    return String(server.address().port);
  } catch (error) {
    if (error.code !== 'EADDRINUSE') return wanted;
    const port = await choosePort(host, '0');
    console.log(`Port ${wanted} is in use, so port ${port} takes its place.`);
    return port;
  } finally {
    await once(server.close(), 'close');
  }
}
