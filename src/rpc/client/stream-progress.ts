import { isDeepStrictEqual } from 'node:util';
import type { BrokenCall } from '../retry/retry-policy.ts';
import { compareUploads } from '../streams/request-source.ts';

/**
 * Follows the items of a resumed stream, to tell a stream that continues from one that starts over.
 * Items alone do not show that: a job that fails each time may report "0 %" each time.
 */
export class StreamProgress<TItem> {
  last: TItem | undefined;
  count = 0;
  readonly #isUpload: boolean;
  #lastItemAt: number | undefined;
  #countBefore = 0;
  /** Where the latest calls with items have ended, the newest first. */
  #stops: readonly TItem[] = [];
  /** The request of the newest of them. */
  #request: unknown;

  constructor(isUpload: boolean) {
    this.#isUpload = isUpload;
  }

  noteItem(item: TItem, now: number): void {
    this.last = item;
    this.count++;
    this.#lastItemAt = now;
  }

  /** The call with this request has broken off. Returns how it compares with the earlier ones. */
  endCall(request: unknown): Pick<BrokenCall, 'lastItemAt' | 'hasNewItem' | 'itemCount' | 'repeated'> {
    const lastItemAt = this.#lastItemAt;
    if (lastItemAt === undefined) return { lastItemAt, hasNewItem: false, itemCount: 0, repeated: 'nothing' };
    const hasNewItem = !this.#stops.some((stop) => isDeepStrictEqual(stop, this.last));
    const repeated = this.#repeated(request);
    const itemCount = this.count - this.#countBefore;
    this.#countBefore = this.count;
    this.#stops = [this.last as TItem, ...this.#stops].slice(0, MAX_STOPS);
    this.#request = request;
    this.#lastItemAt = undefined;
    return { lastItemAt, hasNewItem, itemCount, repeated };
  }

  #repeated(request: unknown): BrokenCall['repeated'] {
    if (this.#stops.length === 0) return 'nothing';
    if (!this.#isUpload) return isDeepStrictEqual(request, this.#request) ? 'request' : 'nothing';
    return ({ same: 'upload', different: 'nothing', unknown: 'unknown' } as const)[
      compareUploads(request, this.#request)
    ];
  }
}

/** More than one, because an item may name its worker. */
const MAX_STOPS = 4;
