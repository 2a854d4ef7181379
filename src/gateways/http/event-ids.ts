import { RpcError } from '../../base/errors/rpc-error.ts';
import type { ThrottledLog } from '../../rpc/runtime/throttled-log.ts';
import { START_ID } from '../browser/protocol.ts';
import type { JsonMethod } from './json-method.ts';

/**
 * The position in a resumable stream: the number of items so far, and the last item before a
 * reconnect.
 */
export interface ResumeCursor<TResponse> {
  count: number;
  lastItem: TResponse | undefined;
}

/**
 * Writes and reads the ids of a resumable stream's events. An id encodes the number of items so far
 * and the item itself. That is all that `resume` needs, so the client can resume at any gateway.
 */
export class EventIds<TResponse> {
  readonly #methodName: string;
  readonly #jsonMethod: Pick<JsonMethod<unknown, TResponse>, 'toBytes' | 'fromBytes'>;
  readonly #log: ThrottledLog;

  constructor(
    methodName: string,
    jsonMethod: Pick<JsonMethod<unknown, TResponse>, 'toBytes' | 'fromBytes'>,
    log: ThrottledLog,
  ) {
    this.#methodName = methodName;
    this.#jsonMethod = jsonMethod;
    this.#log = log;
  }

  /** Returns the id of the event for an item, which is the `count`-th of its stream. */
  idOf(count: number, item: TResponse): string {
    const eventId = `${count}.${this.#jsonMethod.toBytes(item).toString('base64url')}`;
    if (eventId.length > LONG_ID_BYTES) {
      this.#log.note(
        'warn',
        'an event id may be too long for a header, so an EventSource cannot resume after it: send smaller items',
        {
          isInCallContext: true,
          key: this.#methodName,
          fields: () => ({ method: this.#methodName, bytes: eventId.length }),
        },
      );
    }
    return eventId;
  }

  /**
   * Decodes the `Last-Event-ID` header, which says how far a client had read when it lost its
   * connection.
   * @throws RpcError `INVALID_ARGUMENT`
   */
  async readCursor(id: string | undefined): Promise<ResumeCursor<TResponse>> {
    if (id === undefined || id === START_ID) return { count: 0, lastItem: undefined };
    try {
      const [, itemCountText, lastItemBase64] = /^([1-9]\d{0,14})\.([\w-]*)$/.exec(id) ?? [];
      if (lastItemBase64 === undefined) throw new RangeError('not a count and an item');
      return {
        count: Number(itemCountText),
        lastItem: await this.#jsonMethod.fromBytes(Buffer.from(lastItemBase64, 'base64url')),
      };
    } catch {
      throw new RpcError('INVALID_ARGUMENT', `There was no event with the id ${id}`);
    }
  }
}

/**
 * An event id above this size causes a warning, because the client sends the id back in a header.
 * nginx refuses a header above 8 KiB, and Node.js refuses more than 16 KiB of headers in total.
 */
const LONG_ID_BYTES = 8_000;
