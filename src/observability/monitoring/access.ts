import { createHash, timingSafeEqual } from 'node:crypto';
import type { IncomingHttpHeaders } from 'node:http';
import { isIP } from 'node:net';
import { parseAddress } from '../../base/util/address.ts';

/** What a request says about its sender. */
export interface Visitor {
  /** The IP address that the connection comes from. */
  readonly ip: string | undefined;
  readonly headers: IncomingHttpHeaders;
}

/** Who may see the page and its data. */
export interface AccessOptions {
  readonly token?: string | undefined;
  readonly allowedHosts?: readonly string[] | undefined;
}

/**
 * Why a request for the page or its data is refused; undefined when it is served.
 *
 * - The `Host` must be `localhost`, an IP address or an allowed name. Otherwise any web page could
 *   read a port on loopback, by a name of its own that leads there.
 * - From this machine everything is served. What a proxy passes on is not from this machine.
 * - Others need the token for the data. The page itself has none, so that a browser can load it
 *   before it knows the token.
 */
export function refusalOf(path: string, { ip = '', headers }: Visitor, options: AccessOptions): Refusal | undefined {
  const host = hostOf(headers.host ?? '');
  if (host !== 'localhost' && isIP(host) === 0 && !options.allowedHosts?.some((name) => name.toLowerCase() === host))
    return {
      status: 421,
      text: `The page is not served as ${JSON.stringify(host)}: add the name to allowedHosts, or use the IP address`,
    };
  const isForwarded = PROXY_HEADERS.some((name) => headers[name] !== undefined);
  if (isLoopback(ip) && !isForwarded) return undefined;
  if (options.token === undefined)
    return {
      status: 403,
      text: 'The page is only for this machine: use kubectl port-forward or an SSH tunnel, or set a token',
    };
  if (!path.startsWith('/api/') || isSame(headers.authorization ?? '', `Bearer ${options.token}`)) return undefined;
  return { status: 401, text: 'The token is missing or wrong: send it as Authorization: Bearer' };
}

export interface Refusal {
  readonly status: number;
  readonly text: string;
}

/** The host in a `Host` header, without port and brackets. */
function hostOf(header: string): string {
  const host = parseAddress(header)?.host ?? header.replace(/^\[(.*)\]$/, '$1');
  return host.toLowerCase();
}

const PROXY_HEADERS = ['forwarded', 'x-forwarded-for', 'x-real-ip', 'via'];

/** Not all of 127.0.0.0/8: the sidecar of Istio passes on what others send from 127.0.0.6. */
function isLoopback(ip: string): boolean {
  return ip === '::1' || /^(?:::ffff:)?127\.0\.0\.1$/.test(ip);
}

/** Takes the same time wherever the texts differ. */
function isSame(one: string, other: string): boolean {
  const [first, second] = [one, other].map((text) => createHash('sha256').update(text).digest());
  return timingSafeEqual(first as Buffer, second as Buffer);
}
