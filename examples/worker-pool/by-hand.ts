/**
 * A pool of workers without the cluster: a list of addresses, a connection to each, and rules about which one gets a call.
 *
 * This is what `with-cluster.ts` gets from the library, and still less: every caller has to be told the addresses, a worker that hangs is noticed late, and callers know
 * nothing of each other's calls. It is here for those who cannot run a cluster, and to show what one does.
 */
import {
  type CallOptions,
  type Channel,
  Client,
  createDevelopmentCertificates,
  HealthClient,
  RpcError,
  Server,
} from 'rpcnet';
import { ThumbnailsClient, thumbnailsService } from '../generated/thumbnails/index.ts';

interface Member {
  readonly client: Client;
  inFlight: number;
  /** Whether it answered the last health check. */
  isHealthy: boolean;
}

/** Keeps a connection to each worker, and sends each call to the one with the fewest. */
class WorkerPool {
  readonly #members = new Map<string, Member>();
  readonly #ca: string;

  constructor(ca: string) {
    this.#ca = ca;
  }

  /** Follows a new list of addresses. Calls at a worker that is no longer on it still end. */
  async update(addresses: readonly string[]): Promise<void> {
    for (const address of addresses) if (!this.#members.has(address)) this.#add(address);
    const removed = [...this.#members.keys()].filter((address) => !addresses.includes(address));
    await Promise.all(removed.map((address) => this.#remove(address)));
  }

  /** What generated clients take. Streams work the same way, and are left out here. */
  channel(): Channel {
    return {
      unary: (method, request, options) =>
        this.#call(method.idempotent ?? false, (client) => client.unary(method, request, options)),
      stream: () => {
        throw new RpcError('UNIMPLEMENTED', 'this pool has no streams');
      },
    };
  }

  close(): Promise<void> {
    return this.update([]);
  }

  /** Tries one worker after the other, as long as that is safe. */
  async #call<T>(isIdempotent: boolean, send: (client: Client) => Promise<T>): Promise<T> {
    const tried = new Set<Member>();
    for (;;) {
      const member = this.#choose(tried);
      if (member === undefined) throw new RpcError('UNAVAILABLE', `none of ${tried.size} workers took the call`);
      tried.add(member);
      member.inFlight++;
      try {
        return await send(member.client);
      } catch (thrown) {
        const error = RpcError.from(thrown);
        const isSafe = error.notTaken || (isIdempotent && error.code === 'UNAVAILABLE');
        if (!isSafe) throw error;
      } finally {
        member.inFlight--;
      }
    }
  }

  #choose(tried: ReadonlySet<Member>): Member | undefined {
    const left = [...this.#members.values()].filter((member) => !tried.has(member));
    const healthy = left.filter(({ isHealthy }) => isHealthy);
    // A worker that failed its check is better than none.
    const candidates = healthy.length > 0 ? healthy : left;
    return candidates.sort((a, b) => a.inFlight - b.inFlight)[0];
  }

  #add(address: string): void {
    const client = new Client(address, { ca: this.#ca, whenDisconnected: 'fail', connectTimeoutMs: 1_000 });
    const member: Member = { client, inFlight: 0, isHealthy: true };
    this.#members.set(address, member);
    void this.#check(address, member);
  }

  /** Looks after a worker for as long as it is in the pool. */
  async #check(address: string, member: Member): Promise<void> {
    const health = new HealthClient(member.client);
    const options: CallOptions = { timeoutMs: 1_000 };
    while (this.#members.get(address) === member) {
      member.isHealthy = await health.check('', options).then(
        (status) => status === 'SERVING',
        () => false,
      );
      await new Promise((resolve) => setTimeout(resolve, 1_000).unref());
    }
  }

  async #remove(address: string): Promise<void> {
    const member = this.#members.get(address);
    this.#members.delete(address);
    while (member !== undefined && member.inFlight > 0) await new Promise((resolve) => setTimeout(resolve, 10));
    await member?.client.close();
  }
}

const { ca, node } = await createDevelopmentCertificates();
const servers = [await startWorker('worker-1'), await startWorker('worker-2'), await startWorker('worker-3')];
const pool = new WorkerPool(ca.cert);
await pool.update(addresses());
const thumbnails = new ThumbnailsClient(pool.channel());

console.log(await makeCalls());
await Promise.all([makeCalls(), servers.shift()?.close()]);
servers.push(await startWorker('worker-4'));
await pool.update(addresses());
console.log(await makeCalls());
await pool.close();
for (const server of servers) await server.close();

async function startWorker(label: string): Promise<Server> {
  const server = new Server({ ...node, health: true }).register(thumbnailsService({ make: () => label }));
  await server.listen('127.0.0.1:0');
  return server;
}

/** In a real program, from a configuration file or a name server. */
function addresses(): string[] {
  return servers.map(({ address }) => address ?? '');
}

/** Makes 300 calls, 10 at a time, and tells which workers answered. */
async function makeCalls(): Promise<string> {
  const answers: string[] = [];
  const one = async (): Promise<void> => {
    for (let call = 0; call < 30; call++) answers.push(await thumbnails.make('cat.png'));
  };
  await Promise.all(Array.from({ length: 10 }, one));
  return `${answers.length} calls to ${[...new Set(answers)].sort().join(', ')}`;
}
