/** Uploads the file, and shows the progress of its conversion. */
import { httpClient } from 'rpcnet/browser';
import type { JobError, jobsMethods, Output, Progress, Settings } from '../generated/jobs/index.ts';
import { fetchWithProgress } from './fetch-with-progress.ts';
import { clearErrors, form, inputs, setRunning, showFieldError, showResult, showStatus, stopButton } from './view.ts';

const api = httpClient<typeof jobsMethods, JobError>('/api');

async function runJob(settings: Settings, file: File, signal: AbortSignal): Promise<void> {
  showStatus('working', 'Uploading', 0);
  const fetch = fetchWithProgress((share) => showStatus('working', 'Uploading', share));
  const job = await api.call('upload', { settings }, { file, fetch, signal });

  showStatus('working', 'Waiting for a worker', 0);
  const steps = api.stream(
    'convert',
    { job },
    {
      signal,
      // A conversion cannot go on in the middle, so the page sends the same request again.
      resume: (request) => request,
      resumeTimeoutMs: 120_000,
      onResume: () => showStatus('reconnecting', 'Reconnecting…'),
    },
  );
  for await (const step of steps) showStep(step, file);
}

function showStep(step: Progress, file: File): void {
  if (step.kind === 'started') showStatus('working', `${step.worker} converts`, 0);
  else if (step.kind === 'progress') showStatus('working', undefined, step.done);
  else showResult(`/api/result?${new URLSearchParams({ name: step.name, saveAs: downloadName(file, step.name) })}`);
}

/** Names a result after its upload: the sound of `talk.mov` is `talk.mp3`. */
function downloadName(upload: File, result: string): string {
  return upload.name.replace(/(?<=.)\.\w+$/, '') + result.slice(result.lastIndexOf('.'));
}

function showFailure(error: unknown): void {
  if (!api.isError(error)) throw error;
  if (error.code === 'CANCELLED') showStatus('stopped', 'Stopped');
  else if (error.details) showFieldError('file', `Choose another file. ${error.details.reason}`);
  // A path leads through the request to a field, as in ['settings', 'seconds'].
  else if (error.issues) for (const { path, message } of error.issues) showFieldError(String(path.at(-1)), message);
  else if (error.code === 'UNAVAILABLE' || error.code === 'UNKNOWN') {
    // The message is for developers. Some proxies report a missing gateway with 500: `UNKNOWN`.
    console.error(error);
    showStatus('failed', 'The service cannot convert your file at the moment. Try again later.');
  } else showStatus('failed', error.message);
}

form.onsubmit = async (event) => {
  event.preventDefault();
  clearErrors();
  const file = inputs.file.files?.[0];
  if (file === undefined) return showFieldError('file', 'Choose a file.');
  const { value, valueAsNumber: seconds, validity } = inputs.seconds;
  if (validity.badInput) return showFieldError('seconds', 'Enter a number.');
  const settings = { output: inputs.output.value as Output, ...(value !== '' && { seconds }) };

  const job = new AbortController();
  stopButton.onclick = () => job.abort();
  setRunning(true);
  await runJob(settings, file, job.signal)
    .catch(showFailure)
    .finally(() => setRunning(false));
};
