import { RpcError } from '../../src/base/errors/rpc-error.ts';
import { Client, Server } from '../../src/index.ts';
import { scenarioInput } from './child-scenario.ts';

/** What a test hands to this script. */
export interface NoEngineInput {
  /** Whether there is no file of the QUIC engine for this machine, one that it cannot load, or this is not Node.js. */
  readonly engine: 'missing' | 'unusable' | 'made for Node.js';
  readonly cert: string;
  readonly key: string;
  readonly ca: string;
}

/** What it prints. */
export interface NoEngineOutput {
  readonly answers: readonly string[];
  readonly warnings: readonly string[];
  /** Code and message for a server and a client that are pinned to QUIC. */
  readonly pinned: readonly string[];
}

/** A process on a machine without the QUIC engine: a server and a client with default options, and some that insist on QUIC. */
const { engine, cert, key, ca } = scenarioInput() as NoEngineInput;
if (engine === 'unusable') {
  process.dlopen = () => {
    throw new Error("version `GLIBC_2.17' not found");
  };
} else if (engine === 'made for Node.js') {
  Object.defineProperty(process, 'versions', { value: { ...process.versions, bun: '1.4.5' } });
} else {
  process.env.RPCNET_QUIC_ENGINE = '/no/such/file.node';
}

const warnings: string[] = [];
const ignore = (): void => undefined;
const logger = { debug: ignore, info: ignore, error: ignore, warn: (message: string) => void warnings.push(message) };
const describe = async (attempt: Promise<unknown>): Promise<string> => {
  try {
    await attempt;
    return 'no error';
  } catch (error) {
    return error instanceof RpcError ? `${error.code}: ${error.message}` : String(error);
  }
};

const server = new Server({ cert, key, logger });
server.registerRaw('Echo.bytes', (bytes) => bytes);
const address = await server.listen('127.0.0.1:0');
const answers: string[] = [];
const client = await Client.connect(address, { ca, logger });
for (const text of ['one', 'two'])
  answers.push(Buffer.from(await client.callRaw('Echo.bytes', Buffer.from(text))).toString());
await client.close();
await server.close();
const pinned = [
  await describe(new Server({ cert, key, logger, transport: 'quic' }).listen('127.0.0.1:0')),
  await describe(Client.connect(address, { ca, logger, transport: 'quic', connectTimeoutMs: 1000 })),
];
console.log(JSON.stringify({ answers, warnings, pinned } satisfies NoEngineOutput));
