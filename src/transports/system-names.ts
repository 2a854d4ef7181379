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
 * Looks up names with the system's resolver. Nothing is cached, but simultaneous lookups of a name
 * share one answer.
 */
export function systemNames(options: SystemNamesOptions = {}): NameResolver {
  return new SystemNames(options);
}

class SystemNames implements NameResolver {
  readonly #options: SystemNamesOptions;
  readonly #pending = new Map<string, Promise<readonly string[]>>();
  readonly #queue = new LookupQueue();

  constructor(options: SystemNamesOptions) {
    this.#options = options;
  }

  addresses(host: string): Promise<readonly string[]> {
    if (isIP(host) !== 0) return Promise.resolve([host]);
    let answer = this.#pending.get(host);
    if (answer === undefined) {
      const { lookup: find = lookupAll } = this.#options;
      answer = this.#queue.run(() => findAddresses(host, find)).finally(() => this.#pending.delete(host));
      this.#pending.set(host, answer);
    }
    return answer;
  }

  async services(name: string): Promise<readonly ServiceRecord[]> {
    const { resolveSrv = querySrv } = this.#options;
    try {
      const found = await resolveSrv(name);
      // A single target "." means that there is no such service (RFC 2782).
      const records = found.filter((record) => record.name !== '' && record.name !== '.');
      if (records.length === 0) throw noRecord(name, 'SRV', undefined);
      return records.map(({ name: host, port, priority, weight }) => ({ host, port, priority, weight }));
    } catch (cause) {
      throw nameError(name, 'SRV', cause);
    }
  }
}

/**
 * Runs two lookups at a time: the system makes them in the few threads that also read files. The
 * newest and the oldest take turns, so that a new name does not wait for a backlog of slow ones,
 * and names that keep failing bury no others.
 */
export class LookupQueue {
  readonly #waiting: Deferred<void>[] = [];
  #running = 0;
  #turns = 0;

  /** How many lookups wait for their turn. */
  get length(): number {
    return this.#waiting.length;
  }

  async run<T>(find: () => Promise<T>): Promise<T> {
    this.#running++;
    if (this.#running > MAX_RUNNING) {
      const turn = new Deferred<void>();
      this.#waiting.push(turn);
      await turn.promise;
    }
    try {
      return await find();
    } finally {
      this.#running--;
      (this.#turns++ % 2 === 0 ? this.#waiting.pop() : this.#waiting.shift())?.resolve();
    }
  }
}

const MAX_RUNNING = 2;

/**
 * The IP addresses of a host, IPv4 first: `localhost` can also mean `::1`, but servers listen on
 * 127.0.0.1 or 0.0.0.0 far more often.
 *
 * @throws RpcError `UNAVAILABLE` when the name has none.
 */
export async function resolveHost(host: string): Promise<readonly [string, ...string[]]> {
  if (isIP(host) !== 0) return [host];
  const found = await findAddresses(host, lookupAll);
  return [...found.filter((ip) => isIP(ip) === 4), ...found.filter((ip) => isIP(ip) === 6)] as [string, ...string[]];
}

async function findAddresses(
  host: string,
  find: (host: string) => Promise<readonly string[]>,
): Promise<readonly string[]> {
  try {
    const found = await find(host);
    if (found.length === 0) throw noRecord(host, 'address', undefined);
    return [...new Set(found)];
  } catch (cause) {
    throw nameError(host, 'address', cause);
  }
}

async function lookupAll(host: string): Promise<readonly string[]> {
  const found = await lookup(host, { all: true, verbatim: true });
  return found.map(({ address }) => address);
}

function querySrv(name: string): ReturnType<Resolver['resolveSrv']> {
  const resolver = new Resolver({ timeout: 2_000, tries: 2 });
  // Through the module: `dns.setServers()` replaces this function.
  resolver.setServers(dns.getServers());
  return resolver.resolveSrv(name);
}

function nameError(name: string, record: keyof typeof CHECKS, cause: unknown): RpcError {
  if (cause instanceof RpcError) return cause;
  const code = codeOf(cause);
  if (code !== undefined && NO_RECORD.has(code)) return noRecord(name, record, cause);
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

function noRecord(name: string, record: keyof typeof CHECKS, cause: unknown): RpcError {
  const code = codeOf(cause);
  const reason = code === undefined ? '' : ` (${code})`;
  return new RpcError(
    'UNAVAILABLE',
    `${name} has no ${record}${record === 'SRV' ? ' record' : ''}${reason}: ${CHECKS[record]}`,
    {
      notTaken: true,
      ...(cause === undefined ? {} : { cause }),
    },
  );
}

function codeOf(cause: unknown): string | undefined {
  return isError(cause) && 'code' in cause ? String(cause.code) : undefined;
}

const CHECKS = {
  address: 'check its spelling, and that its nodes are in the DNS',
  SRV: 'check its spelling (it must be complete, no search domain is added), and that the service has a port of that name',
} as const;
/** The name does not exist or has no record of this kind. Every other error may be temporary. */
const NO_RECORD: ReadonlySet<string> = new Set(['ENOTFOUND', 'ENODATA', 'EAI_NONAME', 'EAI_NODATA']);
