// Reports how much of an upload has been sent. This is no option of `httpClient`, so that a bundler
// drops it from pages without uploads.

/**
 * Returns a `fetch` that calls `onProgress` with the share of its request's body that has been
 * sent, from 0 to 1. The browser's own `fetch` cannot do that, so this one uses `XMLHttpRequest`.
 * It buffers the response and follows redirects, so use it only for a call with one result.
 *
 * @example
 * const fetch = fetchWithProgress((share) => (bar.value = share));
 * const job = await api.call('submit', { name }, { file, fetch });
 */
export function fetchWithProgress(
  onProgress: (share: number) => void,
): (url: string, init: RequestInit) => Promise<Response> {
  return async (url, { method = 'GET', headers, body, signal, credentials }) => {
    signal?.throwIfAborted();
    const request = new XMLHttpRequest();
    request.open(method, url);
    request.responseType = 'blob';
    request.withCredentials = credentials === 'include';
    for (const [name, value] of new Headers(headers)) request.setRequestHeader(name, value);
    request.upload.onprogress = ({ loaded, total }) => onProgress(total > 0 ? loaded / total : 1);

    const abort = (): void => request.abort();
    signal?.addEventListener('abort', abort);
    await new Promise<void>((resolve) => {
      request.onloadend = resolve;
      request.send(body);
    }).finally(() => signal?.removeEventListener('abort', abort));
    signal?.throwIfAborted();
    return toResponse(request);
  };
}

/** @throws TypeError if there is no response, as `fetch` does */
function toResponse(request: XMLHttpRequest): Response {
  const { status, response } = request;
  if (status === 0) throw new TypeError('The request has failed without a response');
  const headers = new Headers();
  for (const [, name = '', value = ''] of request.getAllResponseHeaders().matchAll(/^([^:\r\n]+): ?(.*)/gmu)) {
    headers.append(name, value);
  }
  // A response with a status such as 204 must not have a body, not even an empty one.
  return new Response(response?.size ? response : null, { status, headers });
}

/**
 * The part of the browser's class that this file uses. The library is compiled without DOM types.
 */
declare class XMLHttpRequest {
  readonly upload: { onprogress(event: { readonly loaded: number; readonly total: number }): void };
  readonly status: number;
  readonly response: Blob | null;
  responseType: string;
  withCredentials: boolean;
  onloadend(): void;
  open(method: string, url: string): void;
  setRequestHeader(name: string, value: string): void;
  getAllResponseHeaders(): string;
  send(body: unknown): void;
  abort(): void;
}
