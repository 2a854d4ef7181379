import { RpcError } from '../errors/rpc-error.ts';
import type { Clock, ScheduledTask } from '../ports/environment.ts';
import { isObject, type JsonObject } from './openai-error.ts';
import { INFERENCE_PATHS } from './relay-method.ts';
import type { Upstream } from './upstream.ts';

/** What is known of a model server. */
export interface ServerState {
  /** Why the server gets no requests; undefined while it is ready. */
  readonly fault: string | undefined;
  /** The server has answered neither a health check nor a request for ten seconds. It may be frozen, or only computing. */
  readonly isSilent: boolean;
  readonly models: readonly string[];
  /** The slots that the server has reported. */
  readonly slots: number | undefined;
  /** Whether the server is of a kind that continues a last assistant message. */
  readonly continues: boolean;
}

/** What the operator has said of a server. */
export interface WatchOptions {
  readonly health: string;
  readonly paths: readonly string[];
  readonly models?: readonly string[] | undefined;
  readonly capacity?: number | 'auto' | undefined;
}

/** Asks a model server every second how it is, and reports each change. */
export class ServerWatch {
  readonly #upstream: Upstream;
  readonly #clock: Clock;
  readonly #options: WatchOptions;
  readonly #onChange: (state: ServerState, before: ServerState) => void;
  #state: ServerState;
  #nextPoll: ScheduledTask | undefined;
  #nextTick: ScheduledTask | undefined;
  #heard = 0;
  #silentTicks = 0;
  #isClosed = false;

  constructor(
    upstream: Upstream,
    { clock, ...options }: WatchOptions & { readonly clock: Clock },
    onChange: (state: ServerState, before: ServerState) => void,
  ) {
    this.#upstream = upstream;
    this.#clock = clock;
    this.#options = options;
    this.#onChange = onChange;
    this.#state = { fault: UNASKED, isSilent: false, models: options.models ?? [], slots: undefined, continues: false };
    this.#tick();
    void this.#poll();
  }

  /** A request has shown that the server is not there. */
  setFault(fault: string): void {
    this.#change({ fault, isSilent: false });
  }

  close(): void {
    this.#isClosed = true;
    this.#nextPoll?.cancel();
    this.#nextTick?.cancel();
  }

  #change(changes: Partial<ServerState>): void {
    const before = this.#state;
    const state = { ...before, ...changes };
    if (this.#isClosed || JSON.stringify(state) === JSON.stringify(before)) return;
    // If the listener refuses the state, the last one stays.
    this.#onChange(state, before);
    this.#state = state;
  }

  /** Counts ticks and not time, so that a blocked event loop of this process does not count against the server. */
  #tick(): void {
    const { heard } = this.#upstream;
    this.#silentTicks = heard === this.#heard ? this.#silentTicks + 1 : 0;
    this.#heard = heard;
    const isSilent = this.#silentTicks * POLL_MS >= SILENT_MS;
    if (isSilent !== this.#state.isSilent) this.#change({ isSilent });
    this.#nextTick = this.#clock.schedule(POLL_MS, () => this.#tick(), { unref: true });
  }

  async #poll(): Promise<void> {
    try {
      const found = await this.#examine();
      this.#silentTicks = 0;
      this.#change({ ...found, isSilent: false });
    } catch (error) {
      const { code, name, message } = error as NodeJS.ErrnoException;
      // A server that computes may respond late. Only its silence is noted.
      if (code !== 'ABORT_ERR' && name !== 'TimeoutError') {
        this.#silentTicks = 0;
        this.setFault(error instanceof RpcError ? message : `The model server cannot be reached (${code})`);
      }
    }
    if (!this.#isClosed) this.#nextPoll = this.#clock.schedule(POLL_MS, () => void this.#poll(), { unref: true });
  }

  async #examine(): Promise<Partial<ServerState>> {
    const { health, models, paths, capacity } = this.#options;
    const checked = await this.#upstream.get(health);
    if (checked.status >= 300) return { fault: statusText(health, checked.status) };
    // The server may have been restarted as another program, or with other settings.
    const isNew = this.#state.fault !== undefined;
    const slots = capacity === undefined && isNew ? { slots: await this.#readSlots() } : {};
    if (!paths.some((path) => INFERENCE_PATHS.includes(path)) || (models !== undefined && !isNew)) return { fault: undefined, ...slots };
    const listed = health === MODELS_PATH ? checked : await this.#upstream.get(MODELS_PATH);
    const entries = modelsIn(listed.body);
    if (entries === undefined && models === undefined)
      return { fault: `${statusText(MODELS_PATH, listed.status)}. It lists no models: name them with --model` };
    const continues = entries?.some(({ owned_by: owner }) => CONTINUING_OWNERS.includes(owner)) ?? false;
    return { fault: undefined, ...slots, continues, models: models ?? (entries ?? []).map(({ id }) => id as string).sort() };
  }

  async #readSlots(): Promise<number | undefined> {
    const { body } = await this.#upstream.get('/props');
    const slots = isObject(body) ? body.total_slots : undefined;
    return Number.isSafeInteger(slots) && (slots as number) > 0 ? (slots as number) : undefined;
  }
}

/** The entries in a response of `/v1/models`. Ollama has `null` for none. */
function modelsIn(body: unknown): readonly JsonObject[] | undefined {
  const data = isObject(body) && body.data !== undefined ? (body.data ?? []) : undefined;
  return Array.isArray(data) ? data.filter((model) => isObject(model) && typeof model.id === 'string') : undefined;
}

function statusText(path: string, status: number): string {
  const text = `${path} responds with ${status}`;
  if (status === 401 || status === 403) return `${text}: give its API key with --api-key-file or RPCNET_SERVER_API_KEY`;
  return status === 404 ? `${text}: check the URL, or name another path with --health` : text;
}

export const MODELS_PATH = '/v1/models';
/** The fault of a server before its first health check has ended. */
export const UNASKED = 'The model server has not answered yet';
/** What llama.cpp, vLLM and SGLang give as `owned_by`. */
const CONTINUING_OWNERS: readonly unknown[] = ['llamacpp', 'vllm', 'sglang'];
const POLL_MS = 1_000;
const SILENT_MS = 10_000;
