import type { Logger } from '../../../base/interfaces/environment.ts';
import { keepRecent } from '../../../base/util/lists.ts';
import {
  CONTINUES_TEXT_TAG,
  FAULT_TAG,
  MODEL_SERVICE,
  MODEL_TAG_PREFIX,
  PATH_TAG_PREFIX,
} from '../../../cluster/admin/model-tags.ts';
import { isServing, NOT_RESPONDING_TAG, type Worker, type WorkerEvent } from '../../../pool/routing/worker.ts';
import type { WorkerRegistry } from '../../../pool/workers/worker-registry.ts';
import type { Runtime } from '../../../rpc/runtime/runtime.ts';
import { LogThrottle, type ThrottledLog } from '../../../rpc/runtime/throttled-log.ts';
import { type ServerNames, serverNames } from '../relay/relay-method.ts';
import type { StaleUseListener } from './host-addresses.ts';
import { API_KEY_ADVICE } from './server-watch.ts';

/** Logs when a gateway's model servers become ready, become unavailable or leave, and why. */
export class ServerLog {
  readonly #logger: Logger;
  readonly #isResumeEnabled: boolean;
  readonly #loggedStates = new Map<string, string>();
  readonly #warnedServers = new Map<string, true>();

  constructor(logger: Logger, resumes: boolean) {
    this.#logger = logger;
    this.#isResumeEnabled = resumes;
  }

  /** Logs the registry's current workers, and every later change. */
  follow(registry: WorkerRegistry): void {
    for (const worker of registry.workers()) this.#logState(worker);
    registry.subscribe((event) => this.#logEvent(event));
  }

  #logEvent(event: WorkerEvent): void {
    const { worker } = event;
    if (event.kind === 'workerJoined' || event.kind === 'workerUpdated') return this.#logState(worker);
    if (!this.#loggedStates.delete(worker.nodeId)) return;
    // A pool from `createPool` forgets its workers while it is idle. Those workers are still
    // running, so nothing is logged.
    if (event.kind === 'workerLeft' && event.reason === 'forgotten') return;
    const fields = logFieldsOf(worker);
    if (event.kind === 'workerLeft')
      this.#logger.info('a server is gone', { ...fields, reason: 'its sidecar has shut down' });
    else this.#logger.warn('a server is gone', { ...fields, reason: 'its sidecar or its machine does not respond' });
  }

  #logState(worker: Worker): void {
    const { tags, nodeId } = worker;
    const logFields = logFieldsOf(worker);
    const isReady = isServing(tags, MODEL_SERVICE);
    // Nothing is logged for a sidecar that has joined but has not checked its server yet, or for a
    // worker that is not a model server.
    if (
      tags[FAULT_TAG] === undefined &&
      !(logFields.models || logFields.paths ? isReady || this.#loggedStates.has(nodeId) : false)
    )
      return;
    const state = isReady ? (NOT_RESPONDING_TAG in tags ? 'silent' : `ready ${logFields.models}`) : 'fault';
    if (this.#loggedStates.get(nodeId) === state) return;
    this.#loggedStates.set(nodeId, state);
    if (state === 'fault')
      this.#logger.warn('a server gets no requests until it is ready', { ...logFields, reason: tags[FAULT_TAG] });
    else if (state === 'silent') this.#logger.warn(`a server ${SILENT_SERVER_MESSAGE}`, logFields);
    else this.#logger.info('a server is ready', logFields);
    if (isReady && this.#isResumeEnabled && logFields.models && !(CONTINUES_TEXT_TAG in tags))
      this.#warnOfResume(logFields);
  }

  #warnOfResume(fields: ServerFields): void {
    if (this.#warnedServers.has(fields.server)) return;
    keepRecent(this.#warnedServers, { key: fields.server, value: true, limit: MAX_WARNED_SERVERS });
    const message =
      'this server is not known to continue a text, so --resume may garble one: see "Checking a server" in docs/how-to/llm-failover.md';
    this.#logger.warn(message, fields);
  }
}

/** Warns that a server rejects the API key, at most once a minute for each server. */
export function warnOfRefusedKey(log: ThrottledLog, names: ServerNames, status: number): void {
  log.note('warn', `a server refuses the key: ${API_KEY_ADVICE}`, {
    key: names.server,
    fields: () => ({ ...names, status }),
  });
}

/**
 * Returns a listener that logs when connections to a server start and stop using its previous
 * addresses. Unsteady DNS can cause that for every connection, so at most one start a minute is
 * logged.
 */
export function logStaleUses(runtime: Pick<Runtime, 'clock' | 'logger'>, server: string): StaleUseListener {
  const throttle = new LogThrottle(runtime.clock, STALE_USE_INTERVAL_MS);
  return ({ isInUse, reason, addresses }) => {
    if (isInUse && !throttle.allows(server)) return false;
    const message = `a server's previous addresses are ${isInUse ? 'used in place of DNS' : 'no longer used'}`;
    runtime.logger.info(message, { server, reason, addresses: addresses?.join() });
    return true;
  };
}

const STALE_USE_INTERVAL_MS = 60_000;

/**
 * The log text for a server that has stopped responding. It completes the sentence "a server …".
 */
export const SILENT_SERVER_MESSAGE = 'is not responding, and gets no new requests while another one can take them';

type ServerFields = ServerNames & { readonly models: string | undefined; readonly paths: string | undefined };

function logFieldsOf(worker: Worker): ServerFields {
  const namesWithPrefix = (prefix: string): string | undefined =>
    namesText(Object.keys(worker.tags).flatMap((tag) => (tag.startsWith(prefix) ? [tag.slice(prefix.length)] : [])));
  return { ...serverNames(worker), models: namesWithPrefix(MODEL_TAG_PREFIX), paths: namesWithPrefix(PATH_TAG_PREFIX) };
}

/** Joins the first few names for a log line. Returns undefined if the list is empty. */
export function namesText(names: readonly string[]): string | undefined {
  const omittedSuffix = names.length > MAX_SHOWN_NAMES ? ` and ${names.length - MAX_SHOWN_NAMES} more` : '';
  return names.length === 0 ? undefined : names.slice(0, MAX_SHOWN_NAMES).join() + omittedSuffix;
}

const MAX_SHOWN_NAMES = 8;
const MAX_WARNED_SERVERS = 10_000;
