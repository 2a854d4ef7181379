import type { Server as HttpServer, IncomingMessage, ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { expectNames, expectText, invalidArgument } from '../../base/errors/expect.ts';
import { formatAddress, type HostPort, listenWithIpv4Fallback, parseAddress } from '../../base/util/address.ts';
import { Deferred } from '../../base/util/wait.ts';
import { reportOf } from '../../cluster/admin/admin-report.ts';
import { CallMeter } from '../../rpc/meters/call-meter.ts';
import { oneAtATime } from '../../rpc/one-at-a-time.ts';
import { bindError } from '../../transports/checked-options.ts';
import { withDirectServers } from './direct-servers.ts';
import { createHttpServer } from './http-server.ts';
import type { OverviewSource } from './live-overview.ts';
import { HEADERS, LivePage, pathOf, reply } from './live-page.ts';
import type { MonitoredServer } from './metrics.ts';
import { prometheusText } from './prometheus-text.ts';
import { ScrapeTargets } from './scrape-targets.ts';

/** Where a server answers probes and Prometheus. */
export interface AdminOptions {
  /**
   * `host:port` for HTTP. With port 0 the system chooses one. Use `127.0.0.1` unless others must
   * reach it.
   */
  readonly address: string;
  /**
   * What others than this machine must show to see the page's data. Default: they do not see the
   * page at all.
   *
   * The page asks for it, or takes it from `http://10.0.0.1:9700/#token=…`, which browsers do not
   * send.
   */
  readonly token?: string;
  /**
   * Names by which the page may be opened, besides `localhost` and IP addresses. Default: none.
   *
   * Other names are refused, because any website could point its own name at this port and read the
   * page (DNS rebinding).
   */
  readonly allowedHosts?: readonly string[];
}

/**
 * The HTTP port of a server for probes, Prometheus and the page. It only answers `GET`, and nothing
 * that it does changes the server.
 *
 * This folder is loaded by `server.enableAdmin()` and by `rpcnet/admin`, and by nothing else.
 */
export class AdminPort {
  /** `host:port` with the real port. */
  readonly address: string;
  readonly #server: MonitoredServer;
  readonly #page: LivePage;
  readonly #targets: ScrapeTargets;
  readonly #http: HttpServer;
  readonly #stopCounting: readonly (() => void)[];
  #largeMetrics: { readonly bytes: Buffer; readonly until: number } | undefined;

  private constructor(server: MonitoredServer, options: AdminOptions, http: HttpServer) {
    const { address, port } = http.address() as AddressInfo;
    this.address = formatAddress(address, port);
    this.#server = server;
    this.#page = new LivePage(sourceOf(server), server.runtime.clock, options);
    this.#targets = new ScrapeTargets(server, this.address);
    this.#http = http;
    this.#stopCounting = [server.meter.turnOn(), server.runtime.meter.turnOn()];
    // Only the port keeps the process alive: Prometheus never closes its connection.
    http.on('connection', (socket) => socket.unref());
    http.on(
      'request',
      oneAtATime((request, response) => this.#answer(request, response)),
    );
  }

  /** @throws RpcError as `Server.enableAdmin`. @internal */
  static async open(server: MonitoredServer, options: AdminOptions, exclusive = false): Promise<AdminPort> {
    expectNames('', options, { address: true, token: true, allowedHosts: true });
    if (!parseAddress(options.address))
      throw invalidArgument('address', 'host:port, for example 127.0.0.1:9700', options.address);
    if (options.token !== undefined) expectText('token', options.token);
    const { allowedHosts = [] } = options;
    if (!Array.isArray(allowedHosts)) throw invalidArgument('allowedHosts', 'a list of host names', allowedHosts);
    for (const host of allowedHosts) expectText('each of allowedHosts', host);
    return new AdminPort(server, options, await listenWithIpv4Fallback(options.address, (at) => listen(at, exclusive)));
  }

  /** From now on, the port does not keep the process alive. @internal */
  unref(): void {
    this.#http.unref();
  }

  /** Resolves when the port is free. The server does this itself when it has closed. Idempotent. */
  async close(): Promise<void> {
    for (const stop of this.#stopCounting) stop();
    const closed = new Deferred<void>();
    this.#http.close(() => closed.resolve());
    this.#http.closeAllConnections();
    await closed.promise;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /**
   * Large ones are made at most once a second: that takes long, and many connections may ask at
   * once.
   */
  #metrics(): Buffer {
    const { clock } = this.#server.runtime;
    if (this.#largeMetrics !== undefined && clock.now() < this.#largeMetrics.until) return this.#largeMetrics.bytes;
    const bytes = Buffer.from(prometheusText(this.#server));
    this.#largeMetrics = bytes.length > LARGE_METRICS_BYTES ? { bytes, until: clock.now() + 1_000 } : undefined;
    return bytes;
  }

  #answer(request: IncomingMessage, response: ServerResponse): void {
    const path = pathOf(request);
    if (request.method !== 'GET') return reply(response, 405, 'Only GET is answered here');
    switch (path) {
      case '/livez':
        return reply(response, 200, 'alive');
      case '/readyz': {
        const { obstacles } = this.#server;
        return reply(response, obstacles.length === 0 ? 200 : 503, obstacles.join('\n') || 'ready');
      }
      case '/metrics':
        response.writeHead(200, { ...HEADERS, 'content-type': 'text/plain; version=0.0.4; charset=utf-8' });
        response.end(this.#metrics());
        return;
      case '/sd':
        return void this.#answerDiscovery(request, response);
      default:
        return void this.#page.answer(request, response);
    }
  }

  /**
   * Prometheus replaces all its targets with each list that it gets, and keeps them after an error.
   * So a node that does not know its cluster must not send one.
   */
  async #answerDiscovery(request: IncomingMessage, response: ServerResponse): Promise<void> {
    if (this.#server.lifecycleObstacles.length === 0) await this.#targets.refresh();
    const { lifecycleObstacles } = this.#server;
    if (lifecycleObstacles.length > 0) {
      // The next request may then reach another node behind the same name.
      response.setHeader('connection', 'close');
      return reply(response, 503, lifecycleObstacles.join('\n'));
    }
    response.writeHead(200, { ...HEADERS, 'content-type': 'application/json' });
    response.end(JSON.stringify(this.#targets.list(request.headers.host)));
  }
}

async function listen(address: string, exclusive: boolean): Promise<HttpServer> {
  const { host, port } = parseAddress(address) as HostPort;
  const http = createHttpServer();
  const listening = new Deferred<void>();
  http.once('error', (error) => listening.reject(bindError(error, { address, protocol: 'TCP' })));
  http.listen({ port, host, exclusive }, listening.resolve);
  await listening.promise;
  return http;
}

const LARGE_METRICS_BYTES = 131_072;

/** What the page of a server shows: its cluster, or the server alone while it is in none. */
function sourceOf(server: MonitoredServer): OverviewSource {
  const callsMade = new CallMeter();
  const { clock } = server.runtime;
  const nodeId = (): string => server.address ?? 'server';
  return {
    async status() {
      if (server.cluster !== undefined) return withDirectServers(server.cluster).status();
      const alone = {
        nodeId: nodeId(),
        state: 'alive',
        address: nodeId(),
        gossipAddress: '',
        tags: {},
        load: server.inFlight,
      } as const;
      return { seenBy: '', nodes: [alone], hasQuorum: true, timeMs: clock.wallNow(), events: [] };
    },
    report: async (of) =>
      server.cluster ? withDirectServers(server.cluster).report(of) : reportOf(server, nodeId(), callsMade),
  };
}
