/**
 * Returns a `fetch` that reports the share of its request that has been sent. The browser's own
 * `fetch` cannot do that, so this one uses `XMLHttpRequest`. It buffers the response, so use it
 * only for a call with one result.
 */
export function fetchWithProgress(onProgress: (share: number) => void): (url: string, init: RequestInit) => Promise<Response> {
  return (url, { method = 'POST', headers, body, signal, credentials }) =>
    new Promise((resolve, reject) => {
      const request = new XMLHttpRequest();
      request.open(method, url);
      request.responseType = 'blob';
      request.withCredentials = credentials === 'include';
      new Headers(headers).forEach((value, name) => {
        request.setRequestHeader(name, value);
      });
      request.upload.onprogress = ({ loaded, total }) => onProgress(loaded / total);
      request.onload = () => {
        const { status, response } = request;
        const type = request.getResponseHeader('content-type') ?? '';
        resolve(new Response(status === 204 ? null : response, { status, headers: { 'content-type': type } }));
      };
      request.onerror = request.onabort = () => reject(new TypeError('The upload was interrupted'));
      signal?.addEventListener('abort', () => request.abort());
      request.send(body as XMLHttpRequestBodyInit);
    });
}
