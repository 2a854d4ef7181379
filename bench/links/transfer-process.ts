// One end of a long link, in its namespace. The client transfers files, and prints the rate of each
// in MB/s on a line of its own.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { text } from 'node:stream/consumers';
import { pipeline } from 'node:stream/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import { z } from 'zod';
import { Client, defineService, type Identity, Server, stream } from '../../src/index.ts';
import { fileChunks, readChecked } from '../shared/checked-file.ts';

export interface Transfer {
  /** `tcp` is a plain socket, without RpcNet and without encryption. */
  readonly transport: 'tcp' | 'quic' | 'tls';
  readonly direction: 'download' | 'upload';
  /** Whether an endless stream in the same direction is running on the connection. Not for `tcp`. */
  readonly isSecond?: boolean;
}

export interface TransferSettings {
  readonly identity: Required<Identity>;
  readonly bytes: number;
  /** Absent for the server. */
  readonly transfers?: readonly Transfer[];
}

const HOST = '10.79.0.1';
const PORTS = { rpc: 4000, download: 4001, upload: 4002 };
/** How long the first stream runs alone, which lets its window grow to its full size. */
const HEAD_START_MS = 3_000;

const Chunks = stream(z.instanceof(Uint8Array));
const files = defineService('Files', {
  ping: {},
  download: { output: Chunks },
  upload: { input: Chunks, output: z.number() },
  downloadForever: { output: Chunks },
});

const { identity, bytes, transfers } = JSON.parse(process.env.SETTINGS ?? '') as TransferSettings;
if (transfers === undefined) await serve();
for (const { transport, ...transfer } of transfers ?? [])
  console.log(await (transport === 'tcp' ? measureTcp(transfer.direction) : measureRpc(transport, transfer)));

async function serve(): Promise<void> {
  const downloads = createServer({ noDelay: true }, (socket) =>
    socket.once('data', () => void pipeline(fileChunks(bytes), socket)),
  );
  const uploads = createServer({ allowHalfOpen: true }, async (socket) => {
    socket.end(String(await readChecked(socket.iterator({ destroyOnReturn: false }))));
  });
  await once(downloads.listen(PORTS.download, HOST), 'listening');
  await once(uploads.listen(PORTS.upload, HOST), 'listening');
  const service = files.implement({
    ping: () => undefined,
    download: () => fileChunks(bytes),
    upload: (chunks) => readChecked(chunks),
    downloadForever: () => fileChunks(Number.MAX_SAFE_INTEGER),
  });
  console.log(
    await new Server({ ...identity, clientAuth: 'request' }).register(service).listen(`${HOST}:${PORTS.rpc}`),
  );
}

/** As with RpcNet, a download begins with a request, and an upload ends with a response. */
async function measureTcp(direction: Transfer['direction']): Promise<number> {
  const socket = connect({ host: HOST, port: PORTS[direction], noDelay: true });
  await once(socket, 'connect');
  return measureRate(async () => {
    if (direction === 'upload')
      return Number((await Promise.all([text(socket), pipeline(fileChunks(bytes), socket)]))[0]);
    socket.write('?');
    return readChecked(socket);
  });
}

async function measureRpc(
  transport: 'quic' | 'tls',
  { direction, isSecond }: Omit<Transfer, 'transport'>,
): Promise<number> {
  const connection = await Client.connect(`${HOST}:${PORTS.rpc}`, {
    ca: identity.ca,
    transport,
    serverName: 'localhost',
  });
  const client = files.client(connection);
  // The first call completes the handshake, which the time of plain TCP does not include either.
  await client.ping();
  const stop = new AbortController();
  if (isSecond) {
    const options = { signal: stop.signal, timeoutMs: 0 };
    const first =
      direction === 'upload'
        ? client.upload(fileChunks(Number.MAX_SAFE_INTEGER), options)
        : readChecked(client.downloadForever(options));
    first.catch((error: unknown) => assert.ok(stop.signal.aborted, error as Error));
    await sleep(HEAD_START_MS);
  }
  const rate = await measureRate(() =>
    direction === 'upload' ? client.upload(fileChunks(bytes)) : readChecked(client.download()),
  );
  stop.abort();
  await connection.close();
  return rate;
}

/** @param transfer returns how many bytes the receiver has checked */
async function measureRate(transfer: () => Promise<number>): Promise<number> {
  const startedAt = performance.now();
  assert.equal(await transfer(), bytes);
  return bytes / 1_000 / (performance.now() - startedAt);
}
