import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { before, describe, it } from 'node:test';
import { RunningProgram } from '../e2e/readme-project.ts';
import { freePorts } from '../support/free-ports.ts';
import { generatorProject } from '../support/generator-project.ts';
import { createGitPackage } from './git-package.ts';
import { shell, TOOLS } from './shell.ts';

/** The command of the cluster tutorial of RpcNet for Rust. */
const OPENSSL =
  'openssl req -x509 -newkey rsa:4096 -nodes -keyout test_key.pem -out test_cert.pem -days 365 -subj "/CN=localhost"';

describe('installed from a git URL into an empty folder', () => {
  let url: string;
  let commit: string;

  before(() => {
    ({ url, commit } = createGitPackage());
  });

  it('a director, two workers and a client lose no task when a worker is killed and restarted', async (t) => {
    const folder = generatorProject({ 'package.json': '{ "type": "module" }' });
    shell(
      `npm install --no-audit --prefer-offline --allow-git=root ${url} tsx && cp -r node_modules/rpcnet/examples/cluster/* .`,
      folder,
    );
    shell(`mkdir certs && cd certs && ${OPENSSL}`, folder);
    const [directorPort, adminPort, ...workerPorts] = await freePorts(4);
    const start = (file: string, settings: string): RunningProgram => {
      const program = new RunningProgram(
        `DIRECTOR_ADDR=127.0.0.1:${directorPort} ${settings} exec node --import tsx ${file}`,
        folder,
      );
      t.after(() => program.kill());
      return program;
    };
    const startWorker = (index: number): RunningProgram =>
      start('worker.ts', `WORKER_LABEL=worker-${index} WORKER_ADDR=127.0.0.1:${workerPorts[index]}`);

    const director = start('director.ts', `ADMIN_ADDR=127.0.0.1:${adminPort}`);
    const workers = [startWorker(0), startWorker(1)];
    await director.waitFor('status: 2 workers');
    const client = start('client.ts', 'TASK_INTERVAL_MS=100');
    const labelAt = await client.waitFor('completed by worker: worker-');
    const victim = Number(client.stdout[labelAt]);
    workers[victim]?.kill();
    await client.waitFor(`completed by worker: worker-${1 - victim}`, labelAt);
    const failedAt = await director.waitFor(`Node worker-${victim} failed`);
    startWorker(victim);
    await director.waitFor('status: 2 workers', failedAt);
    // The tasks return to the restarted worker when it is the only one.
    workers[1 - victim]?.interrupt();
    await client.waitFor(`completed by worker: worker-${victim}`, client.stdout.length);
    client.interrupt();

    assert.equal(await client.ended, 0, client.printed);
    const tasks = (pattern: RegExp): (string | undefined)[] =>
      Array.from(client.stdout.matchAll(pattern), ([, id]) => id);
    assert.deepEqual(tasks(/Task (\S+) completed/g), [...new Set(tasks(/Sending task: (\S+)/g))]);
  });

  it('pnpm dlx makes a project that passes its test, and has the whole package, after the cache is gone', () => {
    const folder = generatorProject({});
    const pinned = `${url}#${commit}`;
    const caches = `XDG_CACHE_HOME=${folder}/cache npm_config_store_dir=${folder}/cache/store npm_config_prefer_offline=true`;
    shell(
      `${caches} ${TOOLS}/.bin/pnpm --allow-build=rpcnet@${pinned} dlx ${pinned} init app --no-install && rm -r cache`,
      folder,
    );
    assert.match(shell('npm install --no-audit --prefer-offline && npm test', `${folder}/app`), /pass [1-9]/);
    // pnpm stores these two as one file.
    for (const name of ['gitignore', '.dockerignore'])
      assert.match(readFileSync(`${folder}/app/node_modules/rpcnet/templates/shared/${name}`, 'utf8'), /^certs\/$/m);
  });
});
