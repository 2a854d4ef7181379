/** What the buttons of a job do. Each action resolves to a text for the user if it could not be done. */
import { api, explain, hasCode, TIMEOUT_MS, untilAnswered } from './api.ts';

export async function cancel(id: string): Promise<string | undefined> {
  try {
    const { state } = await untilAnswered(() => api.call('cancel', { id }, OPTIONS));
    return state === 'cancelled' ? undefined : 'The job ended before it could be cancelled.';
  } catch (error) {
    return hasCode(error, 'NOT_FOUND') ? undefined : explain(error);
  }
}

export async function retry(id: string): Promise<string | undefined> {
  try {
    await untilAnswered(() => api.call('retry', { id }, OPTIONS));
    return undefined;
  } catch (error) {
    const isGone = api.isError(error) && !error.details && hasCode(error, 'NOT_FOUND', 'FAILED_PRECONDITION');
    return isGone ? 'The file is no longer stored. Upload it again.' : explain(error);
  }
}

export async function remove(id: string): Promise<string | undefined> {
  try {
    await untilAnswered(() => api.call('remove', { id }, OPTIONS));
    return undefined;
  } catch (error) {
    return hasCode(error, 'NOT_FOUND') ? undefined : explain(error);
  }
}

/** Asks for the result first, because a browser does not tell the page why a download has failed. */
export async function download(id: string): Promise<string | undefined> {
  const href = `/api/download?${new URLSearchParams({ id })}`;
  const response = await fetch(href, { method: 'HEAD', signal: AbortSignal.timeout(TIMEOUT_MS) }).catch(() => undefined);
  if (response?.status === 404) return 'The result has expired. Upload the file again.';
  if (!response?.ok) return 'The download could not start. Try again later.';
  // With the attribute `download`, even an error cannot replace the page.
  Object.assign(document.createElement('a'), { href, download: '' }).click();
  return undefined;
}

const OPTIONS = { timeoutMs: TIMEOUT_MS };
