import type { LookupFunction, Socket } from 'node:net';
import type { Clock } from '../../../base/interfaces/environment.ts';
import type { HostAddresses } from './host-addresses.ts';

/** The option `lookup` of a new socket, and the function to call before the socket's first write. */
type AddressGuard = { readonly lookup: LookupFunction; hold(socket: Socket): void };

/**
 * The kernel keeps trying an address long after its lookup, and meanwhile another program can get
 * that address. So a connection that opens late sends nothing until a new lookup has confirmed its
 * address. Without that confirmation, the socket is destroyed with {@link UNCONFIRMED_ERROR}.
 */
export function createAddressGuard(lookup: LookupFunction, addresses: HostAddresses, clock: Clock): AddressGuard {
  let confirm: ((socket: Socket) => Promise<boolean>) | undefined;
  let lateAt = Number.POSITIVE_INFINITY;
  async function release(socket: Socket): Promise<void> {
    if (clock.now() <= lateAt || (await confirm?.(socket))) socket.uncork();
    else socket.destroy(UNCONFIRMED_ERROR);
  }
  return {
    lookup(host, options, done) {
      confirm = ({ remoteAddress }) => addresses.confirm(host, options, remoteAddress);
      lookup(host, options, (...answer) => {
        lateAt = clock.now() + LATE_AFTER_MS;
        done(...answer);
      });
    },
    hold(socket) {
      // A kept connection has no lookup, and neither has a server that is given by its IP address.
      if (confirm !== undefined && socket.connecting) socket.once('connect', () => void release(socket)).cork();
    },
  };
}

export const UNCONFIRMED_ERROR: Error = new Error('DNS no longer names the address of the connection');
/** Lets TCP repeat a lost SYN once, after its initial timeout of 1 s (RFC 6298, 2.1). */
const LATE_AFTER_MS = 1_500;
