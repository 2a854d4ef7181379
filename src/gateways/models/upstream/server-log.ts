import type { Logger } from '../../../base/interfaces/environment.ts';
import { keepRecent } from '../../../base/util/lists.ts';
import { CONTINUES_TAG, FAULT_TAG, MODEL_SERVICE, MODEL_TAG, PATH_TAG } from '../../../cluster/admin/model-tags.ts';
import { isServing, NOT_RESPONDING_TAG, type Worker, type WorkerEvent } from '../../../cluster/pool/routing/worker.ts';
import type { WorkerRegistry } from '../../../cluster/pool/worker-registry.ts';
import type { ThrottledLog } from '../../../rpc/throttled-log.ts';
import { type ServerNames, serverNames } from '../relay/relay-method.ts';
import { KEY_ADVICE } from './server-watch.ts';

/** Logs when a gateway's model servers become ready, become unavailable or leave, and why. */
export class ServerLog {
  readonly #logger: Logger;
  readonly #resumes: boolean;
  /** The state that was last logged for each worker, by node id. */
  readonly #states = new Map<string, string>();
  /**
   * The names of the servers that have already caused a warning that they may not support
   * `--resume`.
   */
  readonly #warned = new Map<string, true>();

  constructor(logger: Logger, resumes: boolean) {
    this.#logger = logger;
    this.#resumes = resumes;
  }

  /** Logs the registry's current workers, and every later change. */
  follow(registry: WorkerRegistry): void {
    for (const worker of registry.workers()) this.#logState(worker);
    registry.subscribe((event) => this.#logEvent(event));
  }

  #logEvent(event: WorkerEvent): void {
    const { worker } = event;
    if (event.kind === 'workerJoined' || event.kind === 'workerUpdated') return this.#logState(worker);
    if (!this.#states.delete(worker.nodeId)) return;
    // A pool from `createPool` forgets its workers while it is idle. Those workers are still
    // running, so nothing is logged.
    if (event.kind === 'workerLeft' && event.reason === 'forgotten') return;
    if (event.kind === 'workerLeft')
      this.#logger.info('a server is gone', { ...fieldsOf(worker), reason: 'its sidecar has shut down' });
    else
      this.#logger.warn('a server is gone', {
        ...fieldsOf(worker),
        reason: 'its sidecar or its machine does not respond',
      });
  }

  #logState(worker: Worker): void {
    const { tags, nodeId } = worker;
    const fields = fieldsOf(worker);
    const isReady = isServing(tags, MODEL_SERVICE);
    // Nothing is logged for a sidecar that has joined but has not checked its server yet, or for a
    // worker that is not a model server.
    if (tags[FAULT_TAG] === undefined && !(fields.models || fields.paths ? isReady || this.#states.has(nodeId) : false))
      return;
    const state = isReady ? (NOT_RESPONDING_TAG in tags ? 'silent' : `ready ${fields.models}`) : 'fault';
    if (this.#states.get(nodeId) === state) return;
    this.#states.set(nodeId, state);
    if (state === 'fault')
      this.#logger.warn('a server gets no requests until it is ready', { ...fields, reason: tags[FAULT_TAG] });
    else if (state === 'silent') this.#logger.warn(`a server ${SILENT}`, fields);
    else this.#logger.info('a server is ready', fields);
    if (isReady && this.#resumes && fields.models && !(CONTINUES_TAG in tags)) this.#warnOfResume(fields);
  }

  #warnOfResume(fields: ServerFields): void {
    if (this.#warned.has(fields.server)) return;
    keepRecent(this.#warned, { key: fields.server, value: true, limit: MAX_WARNED });
    const message =
      'this server is not known to continue a text, so --resume may garble one: see "Checking a server" in docs/models.md';
    this.#logger.warn(message, fields);
  }
}

/** Warns that a server rejects the API key, at most once a minute for each server. */
export function warnOfRefusedKey(log: ThrottledLog, names: ServerNames, status: number): void {
  log.record('warn', `a server refuses the key: ${KEY_ADVICE}`, {
    key: names.server,
    fields: () => ({ ...names, status }),
  });
}

/**
 * The log text for a server that has stopped responding. It completes the sentence "a server …".
 */
export const SILENT = 'is not responding, and gets no new requests while another one can take them';

type ServerFields = ServerNames & { readonly models: string | undefined; readonly paths: string | undefined };

function fieldsOf(worker: Worker): ServerFields {
  const namesWithPrefix = (prefix: string): string | undefined =>
    namesText(Object.keys(worker.tags).flatMap((tag) => (tag.startsWith(prefix) ? [tag.slice(prefix.length)] : [])));
  return { ...serverNames(worker), models: namesWithPrefix(MODEL_TAG), paths: namesWithPrefix(PATH_TAG) };
}

/** Joins the first few names for a log line. Returns undefined if the list is empty. */
export function namesText(names: readonly string[]): string | undefined {
  const more = names.length > MAX_SHOWN ? ` and ${names.length - MAX_SHOWN} more` : '';
  return names.length === 0 ? undefined : names.slice(0, MAX_SHOWN).join() + more;
}

const MAX_SHOWN = 8;
const MAX_WARNED = 10_000;
