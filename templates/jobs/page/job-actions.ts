/** What the buttons of a job do. */
import { api, explain, hasCode, TIMEOUT_MS, untilAnswered } from './api.ts';

export interface Outcome {
  /** Why the action could not be done, for users. */
  problem?: string;
  /** The job that takes this job's place. */
  nextId?: string;
}

export async function cancel(id: string): Promise<Outcome> {
  try {
    const { state } = await untilAnswered(() => api.call('cancel', { id }, OPTIONS));
    return state === 'cancelled' ? {} : { problem: 'The job ended before it could be cancelled.' };
  } catch (error) {
    return hasCode(error, 'NOT_FOUND') ? {} : { problem: explain(error) };
  }
}

export async function retry(id: string): Promise<Outcome> {
  try {
    const next = await untilAnswered(() => api.call('retry', { id }, OPTIONS));
    // A job has only one retry, so a second request returns the first one's job.
    if (next.state === 'failed') return { problem: 'This job was retried before. Retry the newer job instead.' };
    return { nextId: next.id };
  } catch (error) {
    const isGone = api.isError(error) && !error.details && hasCode(error, 'NOT_FOUND', 'FAILED_PRECONDITION');
    return { problem: isGone ? 'The file is no longer stored. Upload it again.' : explain(error) };
  }
}

export async function remove(id: string): Promise<Outcome> {
  try {
    await untilAnswered(() => api.call('remove', { id }, OPTIONS));
    return {};
  } catch (error) {
    return hasCode(error, 'NOT_FOUND') ? {} : { problem: explain(error) };
  }
}

/** Asks for the result first, because a browser does not tell the page why a download has failed. */
export async function download(id: string): Promise<Outcome> {
  const href = `/api/download?${new URLSearchParams({ id })}`;
  const response = await fetch(href, { method: 'HEAD', signal: AbortSignal.timeout(TIMEOUT_MS) }).catch(() => undefined);
  if (response?.status === 404) return { problem: 'The result has expired. Upload the file again.' };
  if (!response?.ok) return { problem: 'The download could not start. Try again later.' };
  // With the attribute `download`, even an error cannot replace the page.
  Object.assign(document.createElement('a'), { href, download: '' }).click();
  return {};
}

const OPTIONS = { timeoutMs: TIMEOUT_MS };
