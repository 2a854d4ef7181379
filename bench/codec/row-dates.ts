import { reviveDates } from '../shared/rows.ts';
import type { MessageCodec } from './codec-contender.ts';
import type { Rows } from './messages.rpc.ts';

/** For a library without dates: it is given their milliseconds beforehand, and the decoded rows get `Date` objects again. */
export function withNumericDates(codec: MessageCodec<unknown>): MessageCodec<Rows> {
  return {
    ...codec,
    prepare: ({ rows }) =>
      codec.prepare({ rows: rows.map((row) => ({ ...row, createdAt: +row.createdAt, updatedAt: +row.updatedAt })) }),
    decode: withRevivedDates(codec.decode),
  };
}

/** Makes a decoder of rows return `Date` objects, as RpcNet does. */
export function withRevivedDates(decode: (bytes: Uint8Array) => unknown): (bytes: Uint8Array) => Rows {
  return (bytes) => {
    const message = decode(bytes) as Rows;
    reviveDates(message.rows);
    return message;
  };
}
