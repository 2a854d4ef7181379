import { type Interceptor, isStream, RpcError } from 'rpcnet';

/** For servers and clients: prints method, code and duration of every call when it has ended. */
export function logCalls(print: (line: string) => void): Interceptor {
  return (next) => async (call) => {
    const startedAt = performance.now();
    const log = (code: string, more = ''): void =>
      print(`${call.method.name} ${code} ${Math.round(performance.now() - startedAt)} ms${more}`);
    try {
      const response = await next(call);
      if (isStream(response)) return logItems(response, log);
      log('OK');
      return response;
    } catch (error) {
      log(codeOf(error));
      throw error;
    }
  };
}

/** Passes the items on, and logs when the stream has ended. */
async function* logItems(
  items: AsyncIterable<unknown>,
  log: (code: string, more: string) => void,
): AsyncGenerator<unknown> {
  let code = 'CANCELLED';
  let count = 0;
  try {
    for await (const item of items) {
      count++;
      yield item;
    }
    code = 'OK';
  } catch (error) {
    code = codeOf(error);
    throw error;
  } finally {
    log(code, `, ${count} items`);
  }
}

/** The code that the caller gets for an error. */
function codeOf(error: unknown): string {
  return error instanceof RpcError ? error.code : 'INTERNAL';
}
