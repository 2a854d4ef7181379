import type { Clock, ScheduledTask } from '../../../base/interfaces/environment.ts';
import { type ListedModel, modelsOfEntries, withoutLatest } from '../relay/model-list.ts';
import { isObject, type JsonObject } from '../relay/openai-error.ts';
import type { Upstream } from './upstream.ts';

/** What is known of a model server. */
export interface ServerState {
  /** Why the server gets no requests; undefined while it is ready. */
  readonly fault: string | undefined;
  /**
   * The server has answered neither a health check nor a request for ten seconds. It may be frozen,
   * or only computing.
   */
  readonly isSilent: boolean;
  /**
   * The server cannot be reached, and has sent nothing for ten seconds. It may still hold the
   * connections of its requests open.
   */
  readonly isGone: boolean;
  readonly models: readonly ListedModel[];
  /** The models that the server itself has listed; undefined without a list. */
  readonly listed: readonly ListedModel[] | undefined;
  /** The slots that the server has reported. */
  readonly slots: number | undefined;
  /** Whether the server is of a kind that continues a last assistant message. */
  readonly continues: boolean;
}

/** What the operator has said of a server. */
export interface WatchOptions {
  readonly health: string;
  /** Whether the server's models are asked for, and whether it is ready without any. */
  readonly listing: 'needed' | 'wanted' | 'none';
  readonly models?: readonly ListedModel[] | undefined;
  /** The models of a server that lists none. */
  readonly fallbackModels?: readonly ListedModel[] | undefined;
  readonly capacity?: number | 'auto' | undefined;
  /** Called when a server that passes its health check refuses the key for its slots. */
  readonly onKeyRefused?: (status: number) => void;
}

/** Asks a model server every second how it is, and reports each change. */
export class ServerWatch {
  /** Resolves when the first health check has ended. */
  readonly firstCheck: Promise<void>;
  readonly #upstream: Upstream;
  readonly #clock: Clock;
  readonly #options: WatchOptions;
  readonly #onChange: (state: ServerState) => void;
  /** What the server listed last: see {@link lastingText}. */
  #listed = '';
  #state: ServerState;
  /** The health check that runs, or else the last one. */
  #check: Promise<void>;
  /** The check of {@link refresh} that has not begun yet. */
  #refresh: Promise<void> | undefined;
  #nextPoll: ScheduledTask | undefined;
  #nextTick: ScheduledTask | undefined;
  #heard = 0;
  #silentTicks = 0;
  #isUnreachable = false;
  #isClosed = false;

  constructor(
    upstream: Upstream,
    { clock, ...options }: WatchOptions & { readonly clock: Clock },
    onChange: (state: ServerState) => void,
  ) {
    this.#upstream = upstream;
    this.#clock = clock;
    this.#options = options;
    this.#onChange = onChange;
    this.#state = {
      fault: UNASKED,
      isSilent: false,
      isGone: false,
      listed: undefined,
      models: options.models ?? [],
      slots: undefined,
      continues: false,
    };
    this.#tick();
    this.#check = this.#poll();
    this.firstCheck = this.#check;
  }

  /**
   * Asks the server now, or after the health check that runs. Resolves when the state has its
   * answer.
   */
  refresh(): Promise<void> {
    this.#refresh ??= this.#check.then(() => {
      this.#refresh = undefined;
      this.#nextPoll?.cancel();
      if (!this.#isClosed) this.#check = this.#poll();
      return this.#check;
    });
    return this.#refresh;
  }

  /** A request has shown that the server is not there. */
  setUnreachable(fault: string): void {
    this.#isUnreachable = true;
    this.#change({ fault, isSilent: false });
  }

  close(): void {
    this.#isClosed = true;
    this.#nextPoll?.cancel();
    this.#nextTick?.cancel();
  }

  #change(changes: Partial<ServerState>): void {
    const isSame = Object.entries(changes).every(([name, value]) => this.#state[name as keyof ServerState] === value);
    if (this.#isClosed || isSame) return;
    this.#state = { ...this.#state, ...changes };
    this.#onChange(this.#state);
  }

  /**
   * Counts ticks and not time, so that a blocked event loop of this process does not count against
   * the server.
   */
  #tick(): void {
    const { heard } = this.#upstream;
    this.#silentTicks = heard === this.#heard ? this.#silentTicks + 1 : 0;
    this.#heard = heard;
    const isQuiet = this.#silentTicks * POLL_MS >= SILENT_MS;
    this.#change({ isSilent: isQuiet && !this.#isUnreachable, isGone: isQuiet && this.#isUnreachable });
    this.#nextTick = this.#clock.schedule(POLL_MS, () => this.#tick(), { unref: true });
  }

  async #poll(): Promise<void> {
    try {
      const found = await this.#examine();
      this.#silentTicks = 0;
      this.#isUnreachable = false;
      this.#change({ ...found, isSilent: false, isGone: false });
    } catch (error) {
      const { code, name } = error as NodeJS.ErrnoException;
      // A server that computes may respond late. Only its silence is noted.
      if (code !== 'ABORT_ERR' && name !== 'TimeoutError')
        this.setUnreachable(`The model server cannot be reached (${code})`);
    }
    if (!this.#isClosed) this.#nextPoll = this.#clock.schedule(POLL_MS, () => void this.refresh(), { unref: true });
  }

  async #examine(): Promise<Partial<ServerState>> {
    const { health, models, listing, capacity } = this.#options;
    const checked = await this.#upstream.get(health);
    if (checked.status >= 300) return { fault: statusText(health, checked.status) };
    // The server may have been restarted as another program, or with other settings.
    const isNew = this.#state.fault !== undefined;
    const slots = capacity === undefined && isNew ? { slots: await this.#readSlots() } : {};
    if (listing === 'none' || (models !== undefined && !isNew && this.#state.listed === undefined))
      return { fault: undefined, ...slots };
    const listed = health === MODELS_PATH ? checked : await this.#upstream.get(MODELS_PATH);
    const entries = modelsIn(listed.body);
    // A server that has listed its models before still has those, and no others, when the list
    // fails.
    const hasFailed = this.#listed !== '' && ([401, 403, 429].includes(listed.status) || listed.status >= 500);
    const named = models ?? (entries === undefined && !hasFailed ? this.#options.fallbackModels : undefined);
    if (entries === undefined && !named?.length && (listing === 'needed' || hasFailed))
      return { fault: `${statusText(MODELS_PATH, listed.status)}. It lists no models: name them with --model` };
    const text = entries === undefined ? '' : lastingText(entries);
    if (!isNew && (text === this.#listed || hasFailed)) return { fault: undefined };
    this.#listed = text;
    const own = modelsOfEntries(entries ?? []);
    const continues = own.some(({ details }) => CONTINUING_OWNERS.includes(details.owned_by));
    return {
      fault: undefined,
      ...slots,
      continues,
      listed: entries && own,
      models: named?.map((model) => withDetails(model, own)) ?? own,
    };
  }

  async #readSlots(): Promise<number | undefined> {
    const { status, body } = await this.#upstream.get('/props');
    if (status === 401) this.#options.onKeyRefused?.(status);
    const slots = isObject(body) ? body.total_slots : undefined;
    return Number.isSafeInteger(slots) && (slots as number) > 0 ? (slots as number) : undefined;
  }
}

/**
 * The entries of a list as a text, without the fields that change with each response of vLLM,
 * SGLang and llama.cpp.
 */
function lastingText(entries: readonly JsonObject[]): string {
  return `[${entries.map((entry) => JSON.stringify({ ...entry, created: undefined, permission: undefined })).sort()}]`;
}

/** A model that the operator has named, with what its server says of it. */
function withDetails(model: ListedModel, listed: readonly ListedModel[]): ListedModel {
  const own = listed.find(({ name }) => withoutLatest(name) === withoutLatest(model.ownName));
  return own === undefined ? model : { ...own, name: model.name };
}

/** The entries in a response of `/v1/models`. Ollama has `null` for none. */
function modelsIn(body: unknown): readonly JsonObject[] | undefined {
  const data = isObject(body) && body.data !== undefined ? (body.data ?? []) : undefined;
  return Array.isArray(data) ? data.filter((model) => isObject(model) && typeof model.id === 'string') : undefined;
}

function statusText(path: string, status: number): string {
  const text = `${path} responds with ${status}`;
  if (status === 401 || status === 403) return `${text}: ${KEY_ADVICE}`;
  return status === 404 ? `${text}: check the URL, or name another path with --health` : text;
}

export const KEY_ADVICE =
  'give its API key with --api-key-file or RPCNET_SERVER_API_KEY (at a gateway: --server-api-key-file)';
export const MODELS_PATH = '/v1/models';
/** The fault of a server before its first health check has ended. */
const UNASKED = 'The model server has not answered yet';
/** What llama.cpp, vLLM and SGLang give as `owned_by`. */
const CONTINUING_OWNERS: readonly unknown[] = ['llamacpp', 'vllm', 'sglang'];
const POLL_MS = 1_000;
export const SILENT_MS = 10_000;
