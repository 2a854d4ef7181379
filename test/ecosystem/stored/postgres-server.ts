import { execFileSync, spawnSync } from 'node:child_process';
import { chownSync, existsSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { freePorts } from '../../support/free-ports.ts';

/** Debian keeps the server's programs outside of the PATH, in a folder for each version. */
const DEBIAN_FOLDER = '/usr/lib/postgresql';
const PROGRAMS = existsSync(DEBIAN_FOLDER) ? join(DEBIAN_FOLDER, readdirSync(DEBIAN_FOLDER).at(-1) ?? '', 'bin') : '';

export const INITDB: string = join(PROGRAMS, 'initdb');

/** A PostgreSQL on loopback with a new database, which is removed when this process exits. */
export class PostgresServer {
  readonly url: string;
  readonly #port: number;
  readonly #folder = mkdtempSync(join(tmpdir(), 'rpcnet-postgres-'));
  /** PostgreSQL does not run as root. */
  readonly #user = process.getuid?.() === 0 ? { uid: idOfPostgres('-u'), gid: idOfPostgres('-g') } : undefined;

  static async start(): Promise<PostgresServer> {
    const [port] = await freePorts(1);
    const server = new PostgresServer(port!);
    await server.start();
    return server;
  }

  constructor(port: number) {
    this.#port = port;
    this.url = `postgres://postgres@127.0.0.1:${port}/postgres`;
    if (this.#user) chownSync(this.#folder, this.#user.uid, this.#user.gid);
    process.on('exit', () => {
      this.#stop();
      rmSync(this.#folder, { recursive: true, force: true, maxRetries: 3 });
    });
    this.#run('initdb', ['--username=postgres', '--auth=trust', '--encoding=UTF8', '--no-locale', '--no-sync']);
  }

  async start(): Promise<void> {
    const settings = `-h 127.0.0.1 -p ${this.#port} -k ''`;
    this.#run('pg_ctl', ['start', '--wait', '--log', join(this.#folder, 'log'), '-o', settings]);
  }

  /** Ends the server without a checkpoint, so that its next start recovers as after a crash. */
  async kill(): Promise<void> {
    this.#stop();
  }

  query(sql: string): void {
    this.#run('psql', ['--no-psqlrc', '--command', sql, this.url]);
  }

  #stop(): void {
    spawnSync(join(PROGRAMS, 'pg_ctl'), ['stop', '--wait', '--mode=immediate'], this.#options());
  }

  #run(program: string, values: readonly string[]): void {
    execFileSync(join(PROGRAMS, program), values, this.#options());
  }

  #options() {
    return { ...this.#user, cwd: this.#folder, env: { ...process.env, PGDATA: join(this.#folder, 'data') } };
  }
}

function idOfPostgres(flag: string): number {
  return Number(execFileSync('id', [flag, 'postgres'], { encoding: 'utf8' }));
}
