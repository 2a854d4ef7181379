/** Adds this example's fields to the page of the jobs template, which does everything else. */
import { createApi } from '../../../templates/jobs/page/api.ts';
import { JobFeed } from '../../../templates/jobs/page/job-feed.ts';
import { JobList } from '../../../templates/jobs/page/job-list.ts';
import { UploadForm } from '../../../templates/jobs/page/upload-form.ts';
import type { mediaMethods, Output, Settings } from '../generated/media/index.ts';

// The gateway takes this cookie for a login. The browser also sends it with a download.
if (!/(?:^|; )visitor=/.test(document.cookie)) {
  // biome-ignore lint/suspicious/noDocumentCookie: older browsers lack the Cookie Store API
  document.cookie = `visitor=${crypto.randomUUID()}; Max-Age=31536000; SameSite=Strict`;
}

const api = createApi<typeof mediaMethods.convert>();
const feed = new JobFeed();
new UploadForm(document.querySelector('form')!, feed, {
  prepare(file) {
    const settings = readSettings(file);
    return (options) => api.call('submit', { settings }, options);
  },
});
new JobList(feed, document.querySelector('main')!);
void feed.run();

function readSettings({ name }: File): Settings {
  const output = document.querySelector<HTMLSelectElement>('#output')!.value as Output;
  const seconds = document.querySelector<HTMLInputElement>('#seconds')!.valueAsNumber;
  return Number.isNaN(seconds) ? { name, output } : { name, output, seconds };
}
