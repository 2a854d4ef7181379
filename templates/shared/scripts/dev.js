// `npm run dev`: builds the project and starts its cluster, and does both again after each change.
// Its arguments name further folders to watch.
// This file is JavaScript, because it must also run while the project does not compile.
import { fork, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, statSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

const { env } = process;
const givenSeed = env.SEED;
/** @type {import('node:child_process').ChildProcess | undefined} */
let cluster;
let isStopping = false;
for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => (isStopping = true));

// Polling also works where the system reports no changes, as in folders that a container mounts.
for (let builtVersion; !isStopping; await sleep(200)) {
  const version = readVersion();
  if (version === builtVersion) continue;
  if (builtVersion !== undefined) console.log('\nA file has changed. Building…');
  const isBuilt = await build();
  const versionAfterBuild = readVersion();
  // The generator itself changes the lock files. Any other change during the build needs another build.
  if (isStopping || withoutLockFiles(versionAfterBuild) !== withoutLockFiles(version)) {
    builtVersion = '';
    continue;
  }
  builtVersion = versionAfterBuild;
  if (isBuilt) await restartCluster();
  else console.log(`The build failed${cluster?.connected ? ', so the previous version keeps running' : ''}. Save a file to try again.`);
}
await stopCluster();

/** @returns {Promise<boolean>} whether the build has succeeded */
async function build() {
  // On Windows, only a shell can run npm.
  const shell = spawn('npm run --silent build && node scripts/prune.js', { shell: true, stdio: ['ignore', 'inherit', 'inherit'] });
  const [code] = await once(shell, 'exit');
  return code === 0;
}

/** @returns {Promise<void>} */
async function restartCluster() {
  await stopCluster();
  // Each start prefers the ports of the previous start, so that an open dashboard stays connected.
  env.PORT = await choosePort('HTTP', env.HTTP_HOST || '127.0.0.1', env.PORT || '8080');
  env.RPCNET_ADMIN = await chooseAddress('dashboard', env.RPCNET_ADMIN || '127.0.0.1:9700');
  env.SEED = givenSeed ?? (await chooseAddress('cluster', env.SEED ?? '127.0.0.1:4001'));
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

/** @returns {string} a line for each source file, which changes whenever that file is saved */
function readVersion() {
  return ['package.json', 'tsconfig.json', 'src', ...process.argv.slice(2)].flatMap(versionLines).join('\n');
}

/** @type {(path: string) => string[]} */
function versionLines(path) {
  try {
    const stats = statSync(path);
    if (!stats.isDirectory()) return [`${path} ${stats.mtimeMs}`];
    // Generated code and the temporary files of editors do not count.
    const names = readdirSync(path).filter((name) => !/^generated$|^[.#]|~$/.test(name));
    return names.flatMap((name) => versionLines(join(path, name)));
  } catch {
    // The path is a broken link, or an editor is replacing the file just now.
    return [];
  }
}

/** @type {(version: string) => string} */
function withoutLockFiles(version) {
  return version.replace(/\n.*\.rpc\.lock\.json .*/g, '');
}

/** @type {(purpose: string, address: string) => Promise<string>} */
async function chooseAddress(purpose, address) {
  const [, host, port] = /^(.+):(\d+)$/.exec(address) ?? [];
  return port === undefined ? address : `${host}:${await choosePort(purpose, host, port)}`;
}

/**
 * Returns the wanted port, or a free port if the wanted port is in use.
 * @type {(purpose: string, host: string, wanted: string) => Promise<string>}
 */
async function choosePort(purpose, host, wanted) {
  const server = createServer((socket) => socket.destroy());
  try {
    await once(server.listen(Number(wanted), host.replace(/^\[|\]$/g, '')), 'listening');
    return String(server.address().port);
  } catch (error) {
    // The gateway explains any other problem, such as an unknown host, when it starts.
    if (error.code !== 'EADDRINUSE') return wanted;
    const port = await choosePort(purpose, host, '0');
    console.log(`The ${purpose} port ${wanted} is in use, so port ${port} takes its place.`);
    return port;
  } finally {
    server.close();
  }
}
