// A model server on virtual time, with slots, a queue and a prefix cache. Its speeds are assumed, not measured on a GPU.
// As with continuous batching, a step reads some uncached prompt tokens, and yields a token for each request whose prompt has been read.
import { sum } from '../figures.ts';
import type { Block, ServerSettings, Turn } from './workload.ts';

/** A request at a server. */
export interface Job {
  readonly id: number;
  readonly turn: Turn;
  cachedTokens: number;
  unreadTokens: number;
  writtenTokens: number;
}

const STEP_MS = 15;
const STEP_MS_PER_JOB = 0.5;
const READ_TOKENS_PER_STEP = 2_048;

export class SimulatedServer {
  /** When the current step ends; infinite while the server is idle. */
  dueAt: number = Number.POSITIVE_INFINITY;
  readonly #settings: ServerSettings;
  readonly #slowdown: number;
  readonly #cache: PrefixCache;
  readonly #queue: Job[] = [];
  #batch: Job[] = [];

  constructor(settings: ServerSettings, slowdown: number = 1) {
    this.#slowdown = slowdown;
    this.#settings = settings;
    this.#cache = new PrefixCache(settings.cacheTokens);
  }

  submit(id: number, turn: Turn, now: number): void {
    this.#queue.push({ id, turn, cachedTokens: 0, unreadTokens: 0, writtenTokens: 0 });
    if (this.dueAt === Number.POSITIVE_INFINITY) this.beginStep(now);
  }

  beginStep(now: number): void {
    const { slots, prefillMs } = this.#settings;
    for (const job of this.#queue.splice(0, slots - this.#batch.length)) {
      job.cachedTokens = this.#cache.use(job.turn);
      job.unreadTokens = countTokens(job.turn.prompt) - job.cachedTokens;
      this.#batch.push(job);
    }
    let read = 0;
    for (const job of this.#batch) {
      const tokens = Math.min(job.unreadTokens, READ_TOKENS_PER_STEP - read);
      job.unreadTokens -= tokens;
      read += tokens;
    }
    const { length } = this.#batch;
    this.dueAt =
      length === 0
        ? Number.POSITIVE_INFINITY
        : now + this.#slowdown * (STEP_MS + STEP_MS_PER_JOB * length + prefillMs * read);
  }

  /** Returns the jobs that got a token. Call `beginStep` next. */
  endStep(): Job[] {
    const writing = this.#batch.filter(({ unreadTokens }) => unreadTokens === 0);
    for (const job of writing) job.writtenTokens++;
    this.#batch = this.#batch.filter(({ writtenTokens, turn }) => writtenTokens < turn.outputTokens);
    return writing;
  }
}

/** Evicts the least recently used block, and the end of a text before its beginning. */
export class PrefixCache {
  readonly #tokensById = new Map<number, number>();
  // One iterator serves all evictions, because a new one would first walk over every deleted entry.
  readonly #oldest = this.#tokensById.keys();
  #freeTokens: number;

  constructor(tokens: number) {
    this.#freeTokens = tokens;
  }

  /** Caches a turn. Returns how many leading tokens of its prompt were already cached. */
  use({ prompt, written }: Turn): number {
    const missing = prompt.findIndex(({ id }) => !this.#tokensById.has(id));
    for (const { id, tokens } of [...prompt, ...written].reverse()) {
      this.#remove(id);
      this.#tokensById.set(id, tokens);
      this.#freeTokens -= tokens;
    }
    while (this.#freeTokens < 0) this.#remove(this.#oldest.next().value as number);
    return countTokens(missing < 0 ? prompt : prompt.slice(0, missing));
  }

  #remove(id: number): void {
    this.#freeTokens += this.#tokensById.get(id) ?? 0;
    this.#tokensById.delete(id);
  }
}

export function countTokens(blocks: readonly Block[]): number {
  return sum(blocks.map(({ tokens }) => tokens));
}
