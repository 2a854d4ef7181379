import { readFile } from 'node:fs/promises';
import { connect as connectNats, type Msg } from '@nats-io/transport-node';
import {
  type BenchIdentity,
  type Contender,
  type ContenderClient,
  type ContenderServer,
  STREAM_TEXT,
} from '../../shared/contender.ts';
import { findProgram, startBroker } from '../../shared/nats-broker.ts';

/** Request and reply through a NATS broker: a third process, whose CPU time counts for the server (read from /proc, so on Linux only). */
export const contender: Contender<Uint8Array> = {
  name: 'NATS on TLS',
  role: 'peer',
  description:
    'request and reply through nats-server, one connection from each side, bytes as they are, streams as many replies to one request',
  packages: ['@nats-io/transport-node'],
  toPayload: (text) => Buffer.from(text),
  async unavailableBecause() {
    return (await findProgram()) === undefined ? 'there is no nats-server on the PATH' : undefined;
  },
  serve,
  connect,
};

async function serve({ cert, key, ca }: BenchIdentity): Promise<ContenderServer> {
  const item = contender.toPayload(STREAM_TEXT);
  const broker = await startBroker(cert, key);
  const connection = await connectNats({ servers: `127.0.0.1:${broker.port}`, tls: { ca } });
  connection.subscribe('echo', { callback: (_error, message) => void message.respond(message.data) });
  connection.subscribe('ticks', {
    callback(_error, message) {
      for (let left = message.json<number>(); left > 0; left--) message.respond(item);
      // An empty reply is the sentinel that ends the answers.
      message.respond();
    },
  });
  await connection.flush();
  return {
    port: broker.port,
    extraCpuUs: () => cpuOf(broker.process.pid),
    async close() {
      await connection.close();
      await broker.stop();
    },
  };
}

async function connect(port: number, ca: string): Promise<ContenderClient<Uint8Array>> {
  const connection = await connectNats({ servers: `127.0.0.1:${port}`, tls: { ca } });
  return {
    unary: (payload) => connection.request('echo', payload, { timeout: REQUEST_TIMEOUT_MS }),
    async stream(count, onItem) {
      const answers = await connection.requestMany('ticks', JSON.stringify(count), {
        strategy: 'sentinel',
        maxWait: REQUEST_TIMEOUT_MS,
      });
      for await (const answer of answers as AsyncIterable<Msg>) if (answer.data.length > 0) onItem(answer.data);
    },
    close: () => connection.close(),
  };
}

/** Microseconds of CPU that a process has used, to a hundredth of a second; 0 where there is no /proc. */
async function cpuOf(id: number | undefined): Promise<number> {
  const text = await readFile(`/proc/${id}/stat`, 'utf8').catch(() => '');
  const [userTicks = 0, systemTicks = 0] = text.slice(text.lastIndexOf(')')).split(' ').slice(12, 14).map(Number);
  return (userTicks + systemTicks) * US_PER_TICK;
}

const REQUEST_TIMEOUT_MS = 30_000;
const US_PER_TICK = 10_000;
