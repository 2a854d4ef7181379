/** Uploads the file, and shows the progress of its conversion. */
import { httpClient } from 'rpcnet/browser';
import type { JobError, jobsMethods, Output, Progress } from '../generated/jobs/index.ts';

const form = document.querySelector('form')!;
const select = document.querySelector('select')!;
const input = document.querySelector('input')!;
const bar = document.querySelector('progress')!;
const status = document.querySelector('output')!;
const link = document.querySelector('a')!;

const api = httpClient<typeof jobsMethods, JobError>('/api');

async function convert(output: Output, file: File): Promise<void> {
  try {
    for await (const step of api.stream('run', { output }, { file })) show(step);
  } catch (error) {
    if (!api.isError(error)) throw error;
    status.value = error.details ? `Choose another file. ${error.details.reason}` : error.message;
  }
}

function show(step: Progress): void {
  if (step.kind === 'started') [status.value, bar.value] = [`${step.worker} converts`, 0];
  else if (step.kind === 'progress') bar.value = step.done;
  else [status.value, bar.value, link.href, link.hidden] = ['Done', 1, `/api/result?name=${step.name}`, false];
}

form.onsubmit = (event) => {
  event.preventDefault();
  [status.value, bar.value, link.hidden] = ['Uploading', 0, true];
  void convert(select.value as Output, input.files![0]!);
};
