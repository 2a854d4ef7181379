import { randomUUID } from 'node:crypto';
import type { RpcError } from '../../../base/errors/rpc-error.ts';
import type { Clock, LogFields, Logger } from '../../../base/interfaces/environment.ts';
import { ModelUsage, type TokenCounts } from '../../../rpc/meters/model-usage.ts';
import type { ServiceMeter } from '../../../rpc/meters/service-meter.ts';
import type { ThrottledLog } from '../../../rpc/throttled-log.ts';
import type { ServerNames } from '../relay/relay-method.ts';
import { outcomeOf, refusalOf } from '../responses/server-failure.ts';
import { warnOfRefusedKey } from '../upstream/server-log.ts';

/** Where a gateway writes about its requests. */
export interface GatewayLog {
  readonly clock: Clock;
  readonly logger: Logger;
  /** Writes to the same logger. */
  readonly throttled: ThrottledLog;
}

/**
 * What an operator learns of one request: its line in the log, its moves, and its share of the
 * metrics. A record holds no key, and no text of a client or a server, which could quote a prompt.
 */
export class RequestRecord {
  /** The client's own `x-request-id` if that is one short word. */
  readonly id: string;
  /** The name of the client's key. */
  keyName: string | undefined;
  /** Only a path or a model that the gateway knows. */
  path: string | undefined;
  model: string | undefined;
  tokens: Readonly<Partial<TokenCounts>> = {};
  readonly #log: GatewayLog;
  readonly #startedAt: number;
  #meter: ServiceMeter | undefined;
  #server: ServerNames | undefined;
  #waitingSince: number | undefined;
  #waitMs = 0;
  #firstTokenMs: number | undefined;
  #countedTokens = 0;
  #moves = 0;
  #refusals = 0;
  /** The last failure of a server, until the request has moved. */
  #failure: { readonly server: ServerNames; readonly reason: string } | undefined;
  #status: number | undefined;
  #error: string | undefined;

  constructor(log: GatewayLog, clientsId: unknown) {
    this.id = typeof clientsId === 'string' && /^[\w.:-]{1,100}$/u.test(clientsId) ? clientsId : randomUUID();
    this.#log = log;
    this.#startedAt = log.clock.now();
  }

  /** The request looks for a server, and counts in this row. */
  enter(meter: ServiceMeter): void {
    meter.usage ??= new ModelUsage();
    this.#meter = meter;
    // The servers of its model may have lacked the route, which does not end the request.
    this.#status = undefined;
    this.#waitingSince = this.#log.clock.now();
  }

  /** The request is sent to a server. */
  sent(server: ServerNames): void {
    this.#endWait();
    this.#server = server;
    if (this.#failure === undefined) return;
    const { server: from, reason } = this.#failure;
    this.#failure = undefined;
    this.#moves++;
    const fields = {
      id: this.id,
      model: this.model,
      from: from.server,
      fromNode: from.node,
      to: server.server,
      toNode: server.node,
      reason,
    };
    if (this.#isVerbose) this.#log.logger.warn(MOVED, fields);
    else this.#log.throttled.note('warn', MOVED, { key: `${from.server} ${reason}`, fields: () => fields });
  }

  /** The request has ended at a server, or was refused there. */
  ran(server: ServerNames, error: RpcError | undefined): void {
    const outcome = outcomeOf(error);
    if (refusalOf(error) !== undefined) this.#refusals++;
    if (outcome !== undefined) this.#meter?.usage?.noteRun(server.server, outcome);
    if (error === undefined || outcome === 'ok') return;
    this.#waitingSince = this.#log.clock.now();
    if (outcome !== undefined)
      this.#failure = { server, reason: error.code === 'UNAVAILABLE' ? error.message : error.code };
  }

  /** The client gets the response of this server. */
  served(server: ServerNames): void {
    this.#server = server;
    this.#waitingSince = undefined;
  }

  /** Another server serves the request that this one has refused with the status. */
  servedDespite(server: ServerNames, status: number): void {
    if (status === 401 || status === 403) warnOfRefusedKey(this.#log.throttled, server, status);
  }

  /** The client has this many tokens of a stream. */
  streamed(tokens: number): void {
    if (tokens === this.#countedTokens || this.#meter === undefined) return;
    if (this.#countedTokens === 0) {
      this.#firstTokenMs = this.#log.clock.now() - this.#startedAt;
      this.#meter.clientFirstItems.note(this.#startedAt);
    }
    this.#meter.items += tokens - this.#countedTokens;
    this.#countedTokens = tokens;
  }

  /**
   * The client gets an error: as its status, or as the last event of a stream. `error` is undefined
   * for a fault of the request.
   */
  failed(status: number, error: RpcError | undefined): void {
    this.#status = status;
    if (error === undefined) return;
    const { id, model } = this;
    const server = this.#failure?.server ?? this.#server;
    this.#error = error.message;
    const fields = (): LogFields => ({ id, model, ...server, status, code: error.code, error: this.#error });
    this.#log.throttled.note('warn', 'a request failed', { key: `${model} ${status}`, fields });
  }

  /** The response is over. `status` is undefined if the client left before its end. */
  end(status: number | undefined): void {
    const shown = this.#status ?? status ?? CLIENT_LEFT;
    const { input, output } = this.tokens;
    if (this.#failure === undefined) this.#endWait();
    if (this.#meter?.usage) {
      this.#meter.usage.noteRequest(shown);
      if (this.#countedTokens === 0) this.#meter.items += output ?? 0;
      if (input || output) this.#meter.usage.noteTokens(this.keyName ?? '', { input: input ?? 0, output: output ?? 0 });
    }
    if (!this.#isVerbose) return;
    this.#log.logger.info('request', {
      id: this.id,
      key: this.keyName,
      path: this.path,
      model: this.model,
      server: this.#server?.server,
      node: this.#server?.node,
      status: shown,
      waitMs: Math.round(this.#waitMs),
      firstTokenMs: this.#firstTokenMs === undefined ? undefined : Math.round(this.#firstTokenMs),
      totalMs: Math.round(this.#log.clock.now() - this.#startedAt),
      tokensIn: input,
      tokensOut: output,
      moves: this.#moves,
      refusals: this.#refusals || undefined,
      error: this.#error,
    });
  }

  #endWait(): void {
    if (this.#waitingSince !== undefined) this.#waitMs += this.#log.clock.now() - this.#waitingSince;
    this.#waitingSince = undefined;
  }

  /** Whether each request gets its line. A logger that names no level gets everything. */
  get #isVerbose(): boolean {
    const { level } = this.#log.logger;
    return level === undefined || level === 'info' || level === 'debug' || level === 'trace';
  }
}

const MOVED = 'a request moves because its server failed';
/** The status of a request whose client has left, as nginx logs it. */
export const CLIENT_LEFT = 499;
