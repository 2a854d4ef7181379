// An inference engine without a model. As with continuous batching, a step yields one token for each request in a slot,
// and takes longer with the size of the batch and with the prompt tokens that are not in the prefix cache.
import { createRandom, hash, logNormal, type Message, TOKEN_LENGTH, token } from './text.ts';

export interface EngineSettings {
  readonly slots: number;
  readonly stepMs: number;
  /** Added to a step for each request in the batch. */
  readonly batchMs: number;
  /** Added to a step for each prompt token that is not cached. */
  readonly prefillMs: number;
  readonly tokensPerEvent: number;
}

export interface EngineStats {
  requests: number;
  promptTokens: number;
  cachedTokens: number;
}

export interface ChatRequest {
  readonly messages: readonly Message[];
  readonly stream?: boolean;
  readonly max_tokens?: number;
  /** SGLang's router renames `max_tokens` to this. */
  readonly max_completion_tokens?: number;
}

interface Job {
  readonly first: number;
  readonly end: number;
  readonly emit: (text: string, isLast: boolean) => void;
  text: string;
  next: number;
  unsent: string;
  toPrefill: number;
  isOver: boolean;
}

const BLOCK_LENGTH = 128;
const CACHE_BLOCKS = (131_072 * TOKEN_LENGTH) / BLOCK_LENGTH;
const PREFILL_PER_STEP = 2_048;

export class MockEngine {
  readonly stats: EngineStats = { requests: 0, promptTokens: 0, cachedTokens: 0 };
  isHung = false;
  readonly #settings: EngineSettings;
  readonly #queue: Job[] = [];
  /** The least recently used block first. */
  readonly #cache = new Set<number>();
  #batch: Job[] = [];

  constructor(settings: EngineSettings) {
    this.#settings = settings;
  }

  /** Continues a last message of the assistant. Without `max_tokens`, the length follows from the question. Returns a cancel function. */
  submit({ messages, max_tokens, max_completion_tokens: limit = max_tokens }: ChatRequest, emit: Job['emit']): () => void {
    const last = messages.at(-1);
    const begun = last?.role === 'assistant' ? last.content : '';
    const asked = begun === '' ? messages : messages.slice(0, -1);
    const text = `${asked.map(({ role, content }) => `${role}:${content}\n`).join('')}assistant:${begun}`;
    const next = begun.length / TOKEN_LENGTH;
    const length = logNormal(createRandom(asked.at(-1)?.content ?? ''), { median: 60, sigma: 0.9, max: 800 });
    const end = limit ? next + limit : Math.max(next + 1, length);
    const job: Job = { text, first: next, next, end, emit, unsent: '', toPrefill: 0, isOver: false };
    this.stats.requests++;
    this.#queue.push(job);
    if (this.#batch.length === 0) this.#beginStep(performance.now());
    return () => {
      job.isOver = true;
    };
  }

  #beginStep(startAt: number): void {
    const { slots, stepMs, batchMs, prefillMs } = this.#settings;
    while (this.#batch.length < slots && this.#queue.length > 0) this.#admit(this.#queue.shift() as Job);
    if (this.#batch.length === 0) return;
    let prefilled = 0;
    for (const job of this.#batch) {
      const tokens = Math.min(job.toPrefill, PREFILL_PER_STEP - prefilled);
      job.toPrefill -= tokens;
      prefilled += tokens;
    }
    const dueAt = startAt + stepMs + batchMs * this.#batch.length + prefillMs * prefilled;
    setTimeout(() => this.#endStep(dueAt), Math.max(0, dueAt - performance.now()));
  }

  #admit(job: Job): void {
    if (job.isOver) return;
    const tokens = job.text.length / TOKEN_LENGTH;
    const cached = this.#remember(job.text);
    job.toPrefill = tokens - cached;
    this.stats.promptTokens += tokens;
    this.stats.cachedTokens += cached;
    this.#batch.push(job);
  }

  #endStep(dueAt: number): void {
    if (this.isHung) return;
    for (const job of this.#batch) if (job.toPrefill === 0 && !job.isOver) this.#decode(job);
    this.#batch = this.#batch.filter((job) => !job.isOver);
    // The next step starts when this one was due, so that a late timer does not slow the engine.
    this.#beginStep(dueAt);
  }

  #decode(job: Job): void {
    const isEventDue = (job.next - job.first) % this.#settings.tokensPerEvent === 0;
    const piece = token(job.next++);
    job.text += piece;
    job.unsent += piece;
    job.isOver = job.next >= job.end;
    if (job.isOver) this.#remember(job.text);
    if (!isEventDue && !job.isOver) return;
    job.emit(job.unsent, job.isOver);
    job.unsent = '';
  }

  /** Caches a text so that its end is evicted first. Returns how many of its leading tokens were already cached. */
  #remember(text: string): number {
    const blocks: number[] = [];
    for (let end = BLOCK_LENGTH; end <= text.length; end += BLOCK_LENGTH)
      blocks.push(hash(text.slice(end - BLOCK_LENGTH, end), blocks.at(-1) ?? 1));
    const missing = blocks.findIndex((block) => !this.#cache.has(block));
    for (const block of blocks.toReversed()) {
      this.#cache.delete(block);
      this.#cache.add(block);
    }
    for (const block of this.#cache) {
      if (this.#cache.size <= CACHE_BLOCKS) break;
      this.#cache.delete(block);
    }
    return ((missing < 0 ? blocks.length : missing) * BLOCK_LENGTH) / TOKEN_LENGTH;
  }
}
