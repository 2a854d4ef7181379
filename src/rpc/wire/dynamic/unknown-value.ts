import { ByteReader, UnknownValueError } from '../../../base/util/byte-reader.ts';
import type { MethodLayout } from '../method.ts';
import { readLayoutType } from '../type-layout/layout.ts';
import { formatPath } from '../values/mismatch.ts';
import { layoutTypes, resolveIn } from './dynamic-method.ts';
import { ValueReader } from './value-reader.ts';

/**
 * Describes the first literal, member of a union or integer in a request that the layout does not
 * have, with its field. Returns undefined if it finds none. Generated code keeps no path while it
 * reads, so this reads the request once more.
 */
export function describeUnknownValue(layout: MethodLayout, request: Uint8Array): string | undefined {
  let reader: ValueReader | undefined;
  try {
    const { type, resolve } = parsedRequest(layout);
    reader = new ValueReader(new ByteReader(request), resolve);
    reader.readMessage(type);
  } catch (error) {
    if (reader && error instanceof UnknownValueError)
      return `${formatPath('', reader.path) || 'request'}: ${error.message}`;
  }
  return undefined;
}

interface ParsedRequest {
  readonly type: ReturnType<typeof readLayoutType>;
  readonly resolve: ReturnType<typeof resolveIn>;
}

/** Parses a layout once: a peer can send any number of such requests. */
function parsedRequest(layout: MethodLayout): ParsedRequest {
  const parsed = PARSED.get(layout) ?? {
    type: readLayoutType(layout.request),
    resolve: resolveIn(layoutTypes(layout)),
  };
  PARSED.set(layout, parsed);
  return parsed;
}

const PARSED = new WeakMap<MethodLayout, ParsedRequest>();
