import { existsSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import type { Command } from 'commander';
import { describe, invalidSecret } from '../../base/errors/expect.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import { mayBeSecret } from '../../base/errors/secrets.ts';
import type { Peer, Transport } from '../../base/interfaces/transport.ts';
import { parseAddress } from '../../base/util/address.ts';
import { NODE_SERVER_NAME } from '../../base/util/node-names.ts';
import type { Client } from '../../rpc/client/client.ts';
import type { ClientOptions } from '../../rpc/client/client-options.ts';
import { findCommandPaths } from '../../transports/certs/load-identity.ts';

/** The command-line flags that configure TLS for the connection to a server. */
export interface ConnectionFlags {
  readonly ca?: string;
  readonly cert?: string;
  readonly key?: string;
  readonly serverName?: string;
}

/** Adds the flags that are common to all commands that call a server. */
export function withConnectionOptions(command: Command): Command {
  return command
    .option(
      '--ca <file>',
      'authority that signed the certificate of the server (default: RPCNET_CA, else the one in certs)',
    )
    .option('--cert <file>', 'own certificate (default: RPCNET_CERT, else the one in certs)')
    .option('--key <file>', 'its key (default: RPCNET_KEY, else the one in certs)')
    .option(
      '--server-name <name>',
      'name in the certificate of the server (default: its host, or localhost for loopback, cluster commands and --to)',
    );
}

/**
 * Separates the server's address from the other arguments. The address is the first argument if
 * that has the form of an address, and otherwise the value of `RPCNET_ADDR`.
 * @throws RpcError `INVALID_ARGUMENT`
 */
export function splitAddress(args: readonly string[]): { readonly address: string; readonly rest: readonly string[] } {
  const [firstArg, ...rest] = args;
  if (firstArg !== undefined && parseAddress(firstArg) !== undefined) return { address: firstArg, rest };
  const { RPCNET_ADDR: address } = process.env;
  if (address !== undefined) return { address, rest: args };
  const receivedText = firstArg === undefined ? 'none' : describe(firstArg);
  throw new RpcError(
    'INVALID_ARGUMENT',
    `expected the address of a server, for example 127.0.0.1:4000, got ${receivedText}`,
  );
}

/**
 * Connects with TLS over TCP, which is faster for a single call, and falls back to QUIC if that
 * connection is unavailable. `expectPeer` can throw to refuse the server before any call is sent.
 * It is given for the nodes of a cluster, whose certificates need not name their hosts.
 * @throws RpcError
 */
export async function connect(
  address: string,
  identity: ClientOptions,
  expectPeer?: (peer: Peer) => void,
): Promise<Client> {
  // These modules are imported lazily, because commands that call no server start twice as fast
  // without them.
  const [{ Client }, { guardedTransport }, { tlsTransport }, { quicTransport }] = await Promise.all([
    import('../../rpc/client/client.ts'),
    import('../../rpc/client/connection-pool.ts'),
    import('../../transports/tls/tls-transport.ts'),
    import('../../transports/quic/quic-transport.ts'),
  ]);
  const connectBy = (transport: Transport): Promise<Client> =>
    Client.connect(address, {
      ...(expectPeer && { serverName: NODE_SERVER_NAME }),
      ...identity,
      whenDisconnected: 'fail',
      transport: guardedTransport(transport, expectPeer ?? (() => undefined)),
    });
  try {
    return await connectBy(tlsTransport());
  } catch (error) {
    if (RpcError.from(error).code !== 'UNAVAILABLE') throw error;
    return await connectBy(quicTransport()).catch((_: unknown) => Promise.reject(error));
  }
}

/**
 * Reads the certificate, key and certificate authority for a connection. Flags take precedence over
 * environment variables. If neither names a file, the files in `./certs` are used.
 */
export async function readIdentity(flags: ConnectionFlags): Promise<ClientOptions> {
  const { RPCNET_CA, RPCNET_CERT, RPCNET_KEY, RPCNET_SERVER_NAME } = process.env;
  const configuredPaths = { ca: flags.ca ?? RPCNET_CA, cert: flags.cert ?? RPCNET_CERT, key: flags.key ?? RPCNET_KEY };
  const hasConfiguredPath = Object.values(configuredPaths).some((path) => path !== undefined);
  const paths = hasConfiguredPath ? configuredPaths : await findDefaultFiles();
  const serverName = flags.serverName ?? RPCNET_SERVER_NAME;
  const files = await Promise.all(
    Object.entries(paths).map(async ([name, path]) => (path === undefined ? [] : [[name, await readPem(name, path)]])),
  );
  return { ...Object.fromEntries(files.flat()), ...(serverName === undefined ? {} : { serverName }) };
}

/**
 * Finds the files in `./certs`. If there is no authority file, the certificate is taken to be
 * self-signed. If its key is missing too, the certificate is used only to verify the server.
 */
async function findDefaultFiles(): Promise<Omit<ConnectionFlags, 'serverName'>> {
  const { caPath: ca, certPath: cert, keyPath: key } = await findCommandPaths('certs');
  if (existsSync(ca)) return existsSync(cert) ? { ca, cert, key } : { ca };
  if (!existsSync(cert)) return {};
  return existsSync(key) ? { cert, key } : { ca: cert };
}

async function readPem(name: string, path: string): Promise<Buffer> {
  try {
    return await readFile(path);
  } catch (cause) {
    if (mayBeSecret(path) && !existsSync(path))
      throw invalidSecret(
        `--${name} or RPCNET_${name.toUpperCase()}`,
        'the path of a file that exists, not the text of a key or certificate',
      );
    throw new RpcError(
      'NOT_FOUND',
      `cannot read ${path} (--${name}): ${cause instanceof Error ? cause.message : cause}`,
      { cause },
    );
  }
}
