// Follows the positions of all waiting jobs that this process watches. Every start of a job moves
// all jobs behind it, so Redis announces no positions, and a poll by each watcher would not scale.
// One poll reads whole stretches of the queue instead, and each stretch serves many watchers.
import { findOrAdd } from '../base/util/lists.ts';
import type { StoredJob } from './job-record.ts';
import type { JobStore } from './job-store.ts';

/** Gets a job's new position, or undefined once when the job has left its place. */
export type PositionListener = (position: number | undefined) => void;

export class QueuePositions {
  readonly #store: JobStore;
  readonly #entries = new Set<Entry>();
  /** Set from the first entry until a poll ends without entries. */
  #timer: NodeJS.Timeout | undefined;

  constructor(store: JobStore) {
    this.#store = store;
  }

  /** Returns the function that ends the tracking. */
  track({ id, tenant, isHeld, position }: StoredJob, listener: PositionListener): () => void {
    const entry = { id, tenant, isHeld, position, listener };
    this.#entries.add(entry);
    this.#timer ??= setTimeout(() => void this.#poll(), POLL_MS);
    return () => this.#entries.delete(entry);
  }

  close(): void {
    this.#entries.clear();
    clearTimeout(this.#timer);
  }

  async #poll(): Promise<void> {
    const startedAt = performance.now();
    // The connection logs an outage, during which no job moves.
    await Promise.allSettled(this.#groupByLine().map((line) => this.#refresh(line)));
    // A poll is long if the watched jobs are spread over a very long queue, or over many tenants.
    const pauseMs = Math.min(POLL_MS + PAUSE_FACTOR * (performance.now() - startedAt), MAX_POLL_MS);
    this.#timer = this.#entries.size > 0 ? setTimeout(() => void this.#poll(), pauseMs) : undefined;
  }

  /** A line is the queue, or the jobs that one tenant's cap holds back. */
  #groupByLine(): Entry[][] {
    const lines = new Map<string, Entry[]>();
    for (const entry of this.#entries) findOrAdd(lines, entry.isHeld ? entry.tenant : '', () => []).push(entry);
    return [...lines.values()].map((line) => line.sort((one, other) => one.position - other.position));
  }

  /** Reads a stretch of the line from each watched job that no earlier stretch has contained. */
  async #refresh(line: readonly Entry[]): Promise<void> {
    const positions = new Map<string, number>();
    for (const [index, entry] of line.entries()) {
      if (!positions.has(entry.id) && this.#entries.has(entry)) {
        const stretch = await this.#store.readLine(entry, Math.min(line.length - index, MAX_STRETCH));
        if (stretch?.isHeld === entry.isHeld) {
          for (const [offset, id] of stretch.ids.entries()) positions.set(id, stretch.firstPosition + offset);
        }
      }
      this.#move(entry, positions.get(entry.id));
    }
  }

  #move(entry: Entry, position: number | undefined): void {
    if (position === entry.position || !this.#entries.has(entry)) return;
    if (position === undefined) this.#entries.delete(entry);
    else entry.position = position;
    entry.listener(position);
  }
}

interface Entry {
  readonly id: string;
  readonly tenant: string;
  readonly isHeld: boolean;
  readonly listener: PositionListener;
  position: number;
}

const POLL_MS = 500;
const MAX_POLL_MS = 5_000;
/** The pause after a poll grows by this multiple of the poll's own duration. */
const PAUSE_FACTOR = 9;
const MAX_STRETCH = 1_000;
