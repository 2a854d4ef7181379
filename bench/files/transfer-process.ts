// The server or the client of one library, for the CPU table of `npm run bench -- files`.
import { once } from 'node:events';
import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { Readable, type Writable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import type { handleClientStreamingCall, handleServerStreamingCall } from '@grpc/grpc-js';
import { answerCommands } from '../shared/answer-commands.ts';
import { fileChunks, readChecked } from '../shared/checked-file.ts';

export type LibraryName =
  | 'RpcNet on QUIC'
  | 'RpcNet on QUIC, loopback datagrams'
  | 'RpcNet on TLS'
  | 'HTTPS'
  | 'grpc-js';

/**
 * `serve` returns the server's port, `download` and `upload` how many bytes the receiver has
 * checked, and `usage` the CPU time of the process in microseconds.
 */
export type TransferCommand =
  | { readonly kind: 'serve'; readonly library: LibraryName; readonly cert: string; readonly key: string }
  | { readonly kind: 'connect'; readonly library: LibraryName; readonly port: number; readonly ca: string }
  | { readonly kind: 'download' | 'upload'; readonly bytes: number }
  | { readonly kind: 'usage' };

interface Library {
  serve(cert: string, key: string): Promise<number>;
  connect(port: number, ca: string): Promise<FileClient>;
}

type FileClient = Record<'download' | 'upload', (bytes: number) => Promise<number>>;

/** A process imports only its own library, because the size of the heap affects garbage collection. */
const LIBRARIES: Record<LibraryName, () => Promise<Library>> = {
  // RpcNet uses large datagrams for 127.0.0.1, but those of Ethernet for its IPv4-mapped form.
  'RpcNet on QUIC': () => loadRpcNet('quic', '[::ffff:127.0.0.1]'),
  'RpcNet on QUIC, loopback datagrams': () => loadRpcNet('quic', '127.0.0.1'),
  'RpcNet on TLS': () => loadRpcNet('tls', '127.0.0.1'),
  HTTPS: loadHttps,
  'grpc-js': loadGrpc,
};
/** Keeps an HTTPS connection open while the other libraries are measured. */
const KEEP_ALIVE_MS = 600_000;

let fileClient: FileClient | undefined;
answerCommands<TransferCommand>(async (command) => {
  if (command.kind === 'usage') {
    const { user, system } = process.cpuUsage();
    return user + system;
  }
  if (command.kind === 'serve') return (await LIBRARIES[command.library]()).serve(command.cert, command.key);
  if (command.kind !== 'connect') return fileClient?.[command.kind](command.bytes);
  fileClient = await (await LIBRARIES[command.library]()).connect(command.port, command.ca);
  return undefined;
});

async function loadRpcNet(transport: 'quic' | 'tls', host: string): Promise<Library> {
  const [{ Client, defineService, Server, stream }, { z }] = await Promise.all([
    import('../../src/index.ts'),
    import('zod'),
  ]);
  const Chunks = stream(z.instanceof(Uint8Array));
  const files = defineService('Files', {
    download: { input: z.number(), output: Chunks },
    upload: { input: Chunks, output: z.number() },
  });
  return {
    async serve(cert, key) {
      const service = files.implement({
        download: (bytes) => fileChunks(bytes),
        upload: (chunks) => readChecked(chunks),
      });
      const address = await new Server({ cert, key, transport }).register(service).listen(`${host}:0`);
      return Number(address.split(':').at(-1));
    },
    async connect(port, ca) {
      const client = files.client(await Client.connect(`${host}:${port}`, { ca, transport }));
      return {
        download: (bytes) => readChecked(client.download(bytes)),
        upload: (bytes) => client.upload(fileChunks(bytes)),
      };
    },
  };
}

async function loadHttps(): Promise<Library> {
  return {
    async serve(cert, key) {
      const server = createServer({ cert, key, keepAliveTimeout: KEEP_ALIVE_MS }, async (request, response) => {
        if (request.method === 'POST') response.end(String(await readChecked(request)));
        else await pipeline(fileChunks(Number(request.url?.slice(1))), response);
      });
      await once(server.listen(0, '127.0.0.1'), 'listening');
      return (server.address() as AddressInfo).port;
    },
    async connect(port, ca) {
      const { Client } = await import('undici');
      const client = new Client(`https://127.0.0.1:${port}`, {
        keepAliveTimeout: KEEP_ALIVE_MS,
        connect: { ca, servername: 'localhost' },
      });
      return {
        download: async (bytes) => readChecked((await client.request({ method: 'GET', path: `/${bytes}` })).body),
        async upload(bytes) {
          const { body } = await client.request({ method: 'POST', path: '/', body: Readable.from(fileChunks(bytes)) });
          return Number(await body.text());
        },
      };
    },
  };
}

/** The chunks are sent as they are. Protobuf would add a copy, so this favors grpc-js. */
async function loadGrpc(): Promise<Library> {
  const grpc = await import('@grpc/grpc-js');
  const options = { 'grpc.enable_channelz': 0, 'grpc.enable_http_proxy': 0, 'grpc-node.max_session_memory': 1_024 };
  const same = (chunk: Buffer): Buffer => chunk;
  const encodeNumber = (value: number): Buffer => Buffer.from(String(value));
  return {
    serve(cert, key) {
      const server = new grpc.Server(options);
      const download: handleServerStreamingCall<number, Buffer> = (call) =>
        void Readable.from(fileChunks(call.request)).pipe(call as Writable);
      const upload: handleClientStreamingCall<Buffer, number> = async (call, respond) =>
        respond(null, await readChecked(call.iterator({ destroyOnReturn: false })));
      server.register('/Files/download', download, same, Number, 'serverStream');
      server.register('/Files/upload', upload, encodeNumber, same, 'clientStream');
      const credentials = grpc.ServerCredentials.createSsl(null, [
        { cert_chain: Buffer.from(cert), private_key: Buffer.from(key) },
      ]);
      return new Promise((resolve, reject) => {
        server.bindAsync('127.0.0.1:0', credentials, (error, port) => (error ? reject(error) : resolve(port)));
      });
    },
    async connect(port, ca) {
      const credentials = grpc.credentials.createSsl(Buffer.from(ca));
      const client = new grpc.Client(`ipv4:127.0.0.1:${port}`, credentials, {
        ...options,
        'grpc.ssl_target_name_override': 'localhost',
      });
      return {
        download: (bytes) => readChecked(client.makeServerStreamRequest('/Files/download', encodeNumber, same, bytes)),
        upload: (bytes) =>
          new Promise((resolve, reject) => {
            const call = client.makeClientStreamRequest<Buffer, number>(
              '/Files/upload',
              same,
              Number,
              (error, received) => (received === undefined ? reject(error) : resolve(received)),
            );
            Readable.from(fileChunks(bytes)).pipe(call as Writable);
          }),
      };
    },
  };
}
