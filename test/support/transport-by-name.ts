import { readFileSync } from 'node:fs';
import type { Transport } from '../../src/base/interfaces/transport.ts';
import { autoTransport } from '../../src/transports/auto/auto-transport.ts';
import { quicTransport } from '../../src/transports/quic/quic-transport.ts';
import { tlsTransport } from '../../src/transports/tls/tls-transport.ts';

/** The transports that go over real sockets, by the names that scripts in other processes are given. */
export type TransportName = 'quic' | 'tls' | 'auto';

export function createTransport(name: TransportName): Transport {
  return { quic: quicTransport, tls: tlsTransport, auto: autoTransport }[name]();
}

const { RPCNET_QUIC_ENGINE: ENGINE } = process.env;
const PREBUILDS = JSON.parse(readFileSync(new URL('../../native/prebuilds/prebuilds.json', import.meta.url), 'utf8'));

/** Whether `auto` uses QUIC on this machine. It does not if the binary has never run, as on macOS. An engine that merely fails to load skips no test. */
export const HAS_QUIC: boolean =
  ENGINE === undefined ? PREBUILDS[`${process.platform}-${process.arch}.node`]?.hasRun === true : ENGINE !== 'none';

/** Options for a test that cannot work without the QUIC engine. */
export const NEEDS_QUIC: { readonly skip: string | false } = { skip: !HAS_QUIC && 'needs the QUIC engine' };

/** Those of the transports that work in this run. */
export function available<Name extends TransportName>(...names: Name[]): Name[] {
  return names.filter((name) => HAS_QUIC || name !== 'quic');
}
