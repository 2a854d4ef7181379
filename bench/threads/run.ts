// npm run bench -- threads: a call to a threaded service beside one to a plain service, with one call in flight.
import { Client, createDevelopmentCertificates } from '../../src/index.ts';
import { BenchProcess } from '../shared/bench-process.ts';
import { echoMethods } from '../shared/echo-service.ts';
import { formatTable } from '../shared/format.ts';
import { median } from '../shared/statistics.ts';
import type { ServeCommand } from './server-process.ts';

const WARM_UP_CALLS = 5_000;
const ROUNDS = 10;
const CALLS_PER_ROUND = 500;

const { ca, node } = await createDevelopmentCertificates();
const request = { data: new Uint8Array(64) };
const servers: BenchProcess<ServeCommand>[] = [];
const addresses: string[] = [];
for (const isThreaded of [false, true]) {
  const server = new BenchProcess<ServeCommand>('threads/server');
  servers.push(server);
  addresses.push((await server.ask({ kind: 'serve', cert: node.cert, key: node.key, isThreaded })) as string);
}

const rows: string[][] = [];
for (const transport of ['quic', 'tls'] as const) rows.push([transport, ...(await compare(transport))]);
console.log(formatTable(['transport', 'plain', 'threaded', 'ratio (lowest to highest)'], rows));
await Promise.all(servers.map((server) => server.end()));

async function compare(transport: 'quic' | 'tls'): Promise<string[]> {
  const clients = await Promise.all(addresses.map((address) => Client.connect(address, { ca: ca.cert, transport })));
  for (const client of clients) await measureUs(client, WARM_UP_CALLS);
  const [plain, inThread]: [number[], number[]] = [[], []];
  for (let round = 0; round < ROUNDS; round++) {
    plain.push(await measureUs(clients[0] as Client, CALLS_PER_ROUND));
    inThread.push(await measureUs(clients[1] as Client, CALLS_PER_ROUND));
  }
  await Promise.all(clients.map((client) => client.close()));
  const ratios = inThread.map((us, round) => us / (plain[round] as number));
  const range = `${Math.min(...ratios).toFixed(2)} to ${Math.max(...ratios).toFixed(2)}`;
  return [
    `${median(plain).toFixed(0)} µs`,
    `${median(inThread).toFixed(0)} µs`,
    `${median(ratios).toFixed(2)} (${range})`,
  ];
}

/** The median time of a call. */
async function measureUs(client: Client, calls: number): Promise<number> {
  const times: number[] = [];
  while (times.length < calls) {
    const startedAt = performance.now();
    const { data } = await client.unary(echoMethods.echo, request);
    times.push(1_000 * (performance.now() - startedAt));
    if (data.length !== request.data.length)
      throw new Error(`Expected an echo of ${request.data.length} bytes, got ${data.length}`);
  }
  return median(times);
}
