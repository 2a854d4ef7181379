/** What the buttons of a job do. */
import { api, explain, hasCode, LOG_IN_FIRST, TIMEOUT_MS, untilAnswered } from './api.ts';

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

/** Replaces a failed job with a new one. The failed job is removed, because it cannot be retried a second time. */
export async function retry(id: string, findProblem: () => Promise<string | undefined>): Promise<Outcome> {
  try {
    // A new job above the quota would fail for good, and take the upload with it.
    const problem = await untilAnswered(findProblem);
    if (problem) return { problem };
    const next = await untilAnswered(() => api.call('retry', { id }, OPTIONS));
    return { ...(await remove(id)), nextId: next.id };
  } catch (error) {
    if (hasCode(error, 'NOT_FOUND')) return { problem: 'The job has expired, or was retried or removed in another tab.' };
    const isGone = hasCode(error, 'FAILED_PRECONDITION', 'ALREADY_EXISTS', 'DATA_LOSS');
    return { problem: isGone ? 'The job cannot be retried. Upload the file again.' : explain(error) };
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
  if (response?.status === 401) return { problem: LOG_IN_FIRST };
  if (response?.status === 404) return { problem: 'The result has expired. Upload the file again.' };
  if (!response?.ok) return { problem: 'The download could not start. Try again later.' };
  // With the attribute `download`, even an error cannot replace the page.
  Object.assign(document.createElement('a'), { href, download: '' }).click();
  return {};
}

const OPTIONS = { timeoutMs: TIMEOUT_MS };
