/** Submits a file as a job, and shows the newest job of this browser. */
import { httpClient } from 'rpcnet/browser';
import type { JobMethods, JobStatus } from 'rpcnet/jobs';
import type { MediaError, mediaMethods, Output, Settings } from '../generated/media/index.ts';
import { fetchWithProgress } from './fetch-with-progress.ts';
import { clearErrors, form, inputs, setRunning, showFieldError, showResult, showStatus, stopButton } from './view.ts';

const api = httpClient<JobMethods<typeof mediaMethods.convert>, MediaError>('/api');

async function submit(settings: Settings, file: File): Promise<JobStatus> {
  const upload = new AbortController();
  stopButton.onclick = () => upload.abort();
  showStatus('working', 'Uploading', 0);
  const fetch = fetchWithProgress((share) => showStatus('working', 'Uploading', share));
  return api.call('submit', { settings }, { file, fetch, signal: upload.signal });
}

async function follow(first: JobStatus): Promise<void> {
  const { id } = first;
  stopButton.onclick = () => api.call('cancel', { id }).catch(showFailure);
  let job = first;
  while (job.state === 'waiting') {
    showStatus('working', `Number ${job.position} in the queue`, 0);
    await new Promise((resolve) => setTimeout(resolve, 500));
    job = await api.call('status', { id }).catch((error) => (isOutage(error) ? job : Promise.reject(error)));
  }
  const onResume = () => showStatus('reconnecting', 'Reconnecting…');
  try {
    for await (const step of api.stream('watch', { id }, { resumeTimeoutMs: 0, onResume })) {
      if (step.kind === 'progress') showStatus('working', `${step.worker} converts`, step.done);
      else showResult(`/api/download?${new URLSearchParams({ id, saveAs: step.saveAs })}`);
    }
  } catch (error) {
    // A cancelled job and an interrupted one both throw ABORTED.
    if ((await api.call('status', { id })).state !== 'cancelled') throw error;
    showStatus('stopped', 'Stopped');
  }
}

/** Disables the form until the job has ended. */
async function show(job: Promise<JobStatus | undefined>): Promise<void> {
  setRunning(true);
  await job
    .then((job) => job && follow(job))
    .catch(showFailure)
    .finally(() => setRunning(false));
}

function showFailure(error: unknown): void {
  if (!api.isError(error)) throw error;
  if (error.code === 'CANCELLED') showStatus('stopped', 'Stopped');
  else if (error.details) showFieldError('file', `Choose another file. ${error.details.reason}`);
  // A path leads through the request to a field, as in ['settings', 'seconds'].
  else if (error.issues) for (const { path, message } of error.issues) showFieldError(String(path.at(-1)), message);
  else if (isOutage(error)) {
    // The message is for developers.
    console.error(error);
    showStatus('failed', 'The service cannot convert your file at the moment. Try again later.');
  } else showStatus('failed', error.message);
}

/** Some proxies report a missing gateway with 500, which is `UNKNOWN`. */
function isOutage(error: unknown): boolean {
  return api.isError(error) && (error.code === 'UNAVAILABLE' || error.code === 'UNKNOWN');
}

form.onsubmit = async (event) => {
  event.preventDefault();
  clearErrors();
  const file = inputs.file.files?.[0];
  if (file === undefined) return showFieldError('file', 'Choose a file.');
  const { value, valueAsNumber: seconds, validity } = inputs.seconds;
  if (validity.badInput) return showFieldError('seconds', 'Enter a number.');
  const settings = { name: file.name, output: inputs.output.value as Output, ...(value !== '' && { seconds }) };
  await show(submit(settings, file));
};

// The gateway takes this cookie for a login. The browser also sends it with the download link.
if (!/(?:^|; )visitor=/.test(document.cookie))
  // biome-ignore lint/suspicious/noDocumentCookie: older browsers lack the Cookie Store API
  document.cookie = `visitor=${crypto.randomUUID()}; Max-Age=31536000; SameSite=Strict`;
void show(api.call('list', {}).then(([newest]) => newest));
