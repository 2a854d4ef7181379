import { isDeepStrictEqual } from 'node:util';
import type { BrokenCall } from '../retry/retry-policy.ts';
import { compareUploads } from '../streams/request-source.ts';

/**
 * Tracks the items of a resumable stream, to distinguish a stream that makes progress from one that
 * keeps starting over. Receiving items does not prove progress: a handler that always fails may
 * report "0 %" on every attempt.
 */
export class StreamProgress<TItem> {
  lastItem: TItem | undefined;
  count = 0;
  readonly #isUpload: boolean;
  #lastItemAt: number | undefined;
  #countBeforeCall = 0;
  /** The final item of each of the most recent calls that delivered items, newest first. */
  #finalItems: readonly TItem[] = [];
  /** The request of the most recent call that delivered items. */
  #request: unknown;

  constructor(isUpload: boolean) {
    this.#isUpload = isUpload;
  }

  recordItem(item: TItem, now: number): void {
    this.lastItem = item;
    this.count++;
    this.#lastItemAt = now;
  }

  /**
   * Records that the call with this request has broken off. Returns how its request and its final
   * item compare with those of the earlier calls.
   */
  endCall(request: unknown): Pick<BrokenCall, 'lastItemAt' | 'hasNewItem' | 'itemCount' | 'repeated'> {
    const lastItemAt = this.#lastItemAt;
    if (lastItemAt === undefined) return { lastItemAt, hasNewItem: false, itemCount: 0, repeated: 'nothing' };
    const hasNewItem = !this.#finalItems.some((finalItem) => isDeepStrictEqual(finalItem, this.lastItem));
    const repetitionKind = this.#classifyRepetition(request);
    const itemCount = this.count - this.#countBeforeCall;
    this.#countBeforeCall = this.count;
    this.#finalItems = [this.lastItem as TItem, ...this.#finalItems].slice(0, MAX_FINAL_ITEMS);
    this.#request = request;
    this.#lastItemAt = undefined;
    return { lastItemAt, hasNewItem, itemCount, repeated: repetitionKind };
  }

  #classifyRepetition(request: unknown): BrokenCall['repeated'] {
    if (this.#finalItems.length === 0) return 'nothing';
    if (!this.#isUpload) return isDeepStrictEqual(request, this.#request) ? 'request' : 'nothing';
    return ({ same: 'upload', different: 'nothing', unknown: 'unknown' } as const)[
      compareUploads(request, this.#request)
    ];
  }
}

/**
 * How many final items are remembered. One is not enough, because an item may contain its worker's
 * name, so that the same position looks different on each worker.
 */
const MAX_FINAL_ITEMS = 4;
