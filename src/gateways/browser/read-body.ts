// Reads the body of a response as it arrives.
import type { PageCall } from './page-call.ts';
import { FRAME_HEAD_BYTES } from './protocol.ts';

/** Returns the media type of a successful response, and an empty string for any other. */
export function resultTypeOf({ ok, headers }: Response): string {
  return ok ? (headers.get('content-type') ?? '') : '';
}

/** Yields the bytes of a download. @throws HttpClientError if the download is cut off */
export async function* readDownload(call: PageCall, response: Response): AsyncGenerator<Uint8Array, undefined> {
  let headBytes = 0;
  let frameBytes = 0;
  for await (const chunk of readChunks(call, response, false)) {
    for (let position = 0; position < chunk.length; ) {
      if (headBytes < FRAME_HEAD_BYTES) {
        frameBytes = 256 * frameBytes + (chunk[position++] as number);
        if (++headBytes === FRAME_HEAD_BYTES && frameBytes === 0) return;
      } else {
        const bytes = chunk.slice(position, position + frameBytes);
        position += bytes.length;
        frameBytes -= bytes.length;
        if (frameBytes === 0) headBytes = 0;
        call.throwIfEnded();
        yield bytes;
      }
    }
  }
  throw call.lostError();
}

/** Yields the complete lines of a response. */
export async function* readLines(call: PageCall, response: Response): AsyncGenerator<string> {
  const decoder = new TextDecoder();
  let rest = '';
  for await (const chunk of readChunks(call, response, true)) {
    const lines = decoder.decode(chunk, { stream: true }).split('\n');
    lines[0] = rest + lines[0];
    rest = lines.pop() as string;
    yield* lines;
  }
}

async function* readChunks(call: PageCall, { body }: Response, expectsKeepAlives: boolean): AsyncGenerator<Uint8Array> {
  for (const reader = body?.getReader(); reader !== undefined; ) {
    const { done, value } = await call.receive(reader.read(), expectsKeepAlives);
    if (done) break;
    yield value;
  }
}
