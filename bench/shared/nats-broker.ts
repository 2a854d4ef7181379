import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { access, constants, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { createInterface } from 'node:readline';

export interface Broker {
  readonly process: ChildProcess;
  readonly port: number;
  stop(): Promise<void>;
}

/** Starts `nats-server` on loopback, with TLS. */
export async function startBroker(cert: string, key: string): Promise<Broker> {
  const program = await findProgram();
  if (program === undefined) throw new Error('there is no nats-server on the PATH');
  const folder = await mkdtemp(join(tmpdir(), 'rpcnet-bench-nats-'));
  const [certPath, keyPath] = [join(folder, 'cert.pem'), join(folder, 'key.pem')];
  await writeFile(certPath, cert);
  await writeFile(keyPath, key, { mode: 0o600 });
  const limits = join(folder, 'nats.conf');
  await writeFile(limits, 'max_payload: 8MB\n');
  const args = ['-c', limits, '-a', '127.0.0.1', '-p', '-1', '--tls', '--tlscert', certPath, '--tlskey', keyPath];
  const broker = spawn(program, args, { stdio: ['ignore', 'ignore', 'pipe'] });
  const kill = (): void => void broker.kill();
  process.on('exit', kill);
  const port = await portOf(broker);
  return {
    process: broker,
    port,
    async stop() {
      process.off('exit', kill);
      const ended = once(broker, 'exit');
      kill();
      await ended;
      await rm(folder, { recursive: true });
    },
  };
}

/** Reads the port out of what the broker logs at its start. */
async function portOf(broker: ChildProcess): Promise<number> {
  if (broker.stderr === null) throw new Error('nats-server was started without a pipe for its log');
  for await (const line of createInterface({ input: broker.stderr })) {
    const port = /Listening for client connections on 127\.0\.0\.1:(\d+)/.exec(line)?.[1];
    if (port === undefined) continue;
    broker.stderr.resume();
    return Number(port);
  }
  throw new Error('nats-server ended without listening');
}

/** The path of `nats-server`, if it is on the PATH. */
export async function findProgram(): Promise<string | undefined> {
  const name = process.platform === 'win32' ? 'nats-server.exe' : 'nats-server';
  for (const folder of (process.env.PATH ?? '').split(delimiter)) {
    const path = join(folder, name);
    const isThere = await access(path, constants.X_OK).then(
      () => true,
      () => false,
    );
    if (isThere) return path;
  }
  return undefined;
}
