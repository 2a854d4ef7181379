import dns from 'node:dns';
import { lookup, Resolver } from 'node:dns/promises';
import { isIP } from 'node:net';
import { isError, RpcError } from '../base/errors/rpc-error.ts';
import type { NameResolver, ServiceRecord } from '../base/interfaces/environment.ts';
import { Deferred } from '../base/util/wait.ts';

/** Replacements for the system's lookups, for tests. */
export interface SystemNamesOptions {
  /** Default: `dns.lookup`, which also reads the hosts file and adds search domains. */
  readonly lookup?: (host: string) => Promise<readonly string[]>;
  /**
   * Default: a query to the name servers with a timeout of 2 s and one retry. Search domains are
   * not added.
   */
  readonly resolveSrv?: (name: string) => Promise<readonly (Omit<ServiceRecord, 'host'> & { readonly name: string })[]>;
}

/**
 * Returns a resolver that uses the system's DNS lookup. Nothing is cached, but concurrent lookups
 * of the same host share one result.
 */
export function systemNames(options: SystemNamesOptions = {}): NameResolver {
  return new SystemNames(options);
}

class SystemNames implements NameResolver {
  readonly #options: SystemNamesOptions;
  readonly #pendingLookups = new Map<string, Promise<readonly string[]>>();
  readonly #lookupQueue = new LookupQueue();

  constructor(options: SystemNamesOptions) {
    this.#options = options;
  }

  addresses(host: string): Promise<readonly string[]> {
    if (isIP(host) !== 0) return Promise.resolve([host]);
    let result = this.#pendingLookups.get(host);
    if (result === undefined) {
      const { lookup: find = lookupAll } = this.#options;
      result = this.#lookupQueue.run(() => findAddresses(host, find)).finally(() => this.#pendingLookups.delete(host));
      this.#pendingLookups.set(host, result);
    }
    return result;
  }

  async services(name: string): Promise<readonly ServiceRecord[]> {
    const { resolveSrv = querySrv } = this.#options;
    try {
      const srvRecords = await resolveSrv(name);
      // A single target "." means that there is no such service (RFC 2782).
      const usableRecords = srvRecords.filter((record) => record.name !== '' && record.name !== '.');
      if (usableRecords.length === 0) throw noRecordError(name, 'SRV', undefined);
      return usableRecords.map(({ name: host, port, priority, weight }) => ({ host, port, priority, weight }));
    } catch (cause) {
      throw nameError(name, 'SRV', cause);
    }
  }
}

/**
 * Limits DNS lookups to two at a time, because Node.js runs them in the small thread pool that also
 * serves file I/O. The queue alternates between its newest and its oldest entry. A new name
 * therefore does not wait behind a backlog of slow lookups, and names that are retried constantly
 * do not starve the older entries.
 */
export class LookupQueue {
  readonly #waitingLookups: Deferred<void>[] = [];
  #runningCount = 0;
  #finishedCount = 0;

  get length(): number {
    return this.#waitingLookups.length;
  }

  async run<T>(find: () => Promise<T>): Promise<T> {
    this.#runningCount++;
    if (this.#runningCount > MAX_RUNNING_LOOKUPS) {
      const mayStart = new Deferred<void>();
      this.#waitingLookups.push(mayStart);
      await mayStart.promise;
    }
    try {
      return await find();
    } finally {
      this.#runningCount--;
      (this.#finishedCount++ % 2 === 0 ? this.#waitingLookups.pop() : this.#waitingLookups.shift())?.resolve();
    }
  }
}

const MAX_RUNNING_LOOKUPS = 2;

/**
 * Returns the IP addresses of a host, IPv4 first. `localhost` can also resolve to `::1`, but
 * servers far more often listen on 127.0.0.1 or 0.0.0.0.
 *
 * @throws RpcError `UNAVAILABLE` when the name has no address.
 */
export async function resolveHost(host: string): Promise<readonly [string, ...string[]]> {
  if (isIP(host) !== 0) return [host];
  const addresses = await findAddresses(host, lookupAll);
  return [...addresses.filter((ip) => isIP(ip) === 4), ...addresses.filter((ip) => isIP(ip) === 6)] as [
    string,
    ...string[],
  ];
}

async function findAddresses(
  host: string,
  find: (host: string) => Promise<readonly string[]>,
): Promise<readonly string[]> {
  try {
    const foundAddresses = await find(host);
    if (foundAddresses.length === 0) throw noRecordError(host, 'address', undefined);
    return [...new Set(foundAddresses)];
  } catch (cause) {
    throw nameError(host, 'address', cause);
  }
}

async function lookupAll(host: string): Promise<readonly string[]> {
  const lookupResults = await lookup(host, { all: true, verbatim: true });
  return lookupResults.map(({ address }) => address);
}

function querySrv(name: string): ReturnType<Resolver['resolveSrv']> {
  const resolver = new Resolver({ timeout: 2_000, tries: 2 });
  // Call `getServers` on the module object instead of importing it by name, because
  // `dns.setServers()` replaces the function.
  resolver.setServers(dns.getServers());
  return resolver.resolveSrv(name);
}

function nameError(name: string, record: keyof typeof LOOKUP_ADVICE, cause: unknown): RpcError {
  if (cause instanceof RpcError) return cause;
  const code = codeOf(cause);
  if (code !== undefined && NO_RECORD_CODES.has(code)) return noRecordError(name, record, cause);
  const reason = code ?? (isError(cause) ? cause.message : String(cause));
  return new RpcError(
    'UNAVAILABLE',
    `${name} could not be looked up (${reason}): check the name servers of this machine`,
    {
      notTaken: true,
      cause,
    },
  );
}

function noRecordError(name: string, record: keyof typeof LOOKUP_ADVICE, cause: unknown): RpcError {
  const code = codeOf(cause);
  const codeSuffix = code === undefined ? '' : ` (${code})`;
  return new RpcError(
    'UNAVAILABLE',
    `${name} has no ${record}${record === 'SRV' ? ' record' : ''}${codeSuffix}: ${LOOKUP_ADVICE[record]}`,
    {
      notTaken: true,
      ...(cause === undefined ? {} : { cause }),
    },
  );
}

function codeOf(cause: unknown): string | undefined {
  return isError(cause) && 'code' in cause ? String(cause.code) : undefined;
}

const LOOKUP_ADVICE = {
  address: 'check its spelling, and that its nodes are in the DNS',
  SRV: 'check its spelling (it must be complete, no search domain is added), and that the service has a port of that name',
} as const;
/**
 * The error codes that mean that the name does not exist or has no record of the requested kind.
 * Any other error may be temporary.
 */
const NO_RECORD_CODES: ReadonlySet<string> = new Set(['ENOTFOUND', 'ENODATA', 'EAI_NONAME', 'EAI_NODATA']);
