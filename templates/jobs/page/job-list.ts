/** Shows the jobs of a feed, with their buttons. */
import { fileOf, type Job } from './api.ts';
import { createElement, find, formatBytes, keepTabOpen, setHidden, setText, showProgress } from './elements.ts';
import { cancel, download, type Outcome, remove, retry } from './job-actions.ts';
import { isOpen, type JobFeed } from './job-feed.ts';

/** Returns why the service would not run a job's file now, for users. */
type FindProblem = (job: Job) => Promise<string | undefined>;

export class JobList {
  readonly #feed: JobFeed;
  readonly #findRetryProblem: FindProblem;
  readonly #section = createElement(SECTION);
  readonly #heading = find(this.#section, 'h2');
  readonly #rows = new Map<string, HTMLElement>();
  /** For each job, the action that the service has not confirmed yet. */
  readonly #pending = new Map<string, Action>();

  constructor(feed: JobFeed, parent: HTMLElement, findRetryProblem: FindProblem = async () => undefined) {
    this.#feed = feed;
    this.#findRetryProblem = findRetryProblem;
    parent.append(this.#section);
    feed.addEventListener('change', () => this.#render());
    feed.addEventListener('userleft', () => this.#clear());
    find(this.#section, '.older').onclick = () => feed.showOlder();
    this.#render();
  }

  #clear(): void {
    this.#pending.clear();
    setText(find(this.#section, '.alert'), '');
    setText(find(this.#section, '.news'), '');
    this.#render();
  }

  #render(): void {
    const { jobs, connection, hasOlder } = this.#feed;
    const list = find(this.#section, 'ul');
    for (const [id, row] of this.#rows) {
      if (jobs.has(id)) continue;
      setHidden(row, true, (row.nextElementSibling ?? row.previousElementSibling ?? this.#heading) as HTMLElement);
      row.remove();
      this.#rows.delete(id);
    }
    // Existing rows stay where they are, because moving one would drop its focus.
    let next = list.firstElementChild;
    for (const [id, job] of jobs) {
      const row = this.#rows.get(id) ?? list.insertBefore(this.#createRow(job), next);
      this.#renderRow(row, job);
      next = row.nextElementSibling;
    }
    const isEmpty = connection === 'online' && jobs.size === 0;
    setText(find(this.#section, '.connection'), isEmpty ? 'You have no jobs.' : CONNECTION_TEXTS[connection]);
    this.#section.dataset.connection = connection;
    setHidden(find(this.#section, '.login'), connection !== 'loggedOut' && connection !== 'expired', this.#heading);
    setHidden(find(this.#section, '.older'), !hasOlder || jobs.size === 0, (list.lastElementChild ?? this.#heading) as HTMLElement);
  }

  #createRow(job: Job): HTMLElement {
    const { id, submittedAt } = job;
    const { name: label, bytes } = fileOf(job);
    const row = createElement(ROW);
    setText(find(row, 'h3'), label);
    setText(find(row, '.size'), bytes === undefined ? '' : `${formatBytes(bytes)}, `);
    setText(find(row, 'time'), new Date(submittedAt).toLocaleString([], { dateStyle: 'medium', timeStyle: 'short' }));
    find(row, 'progress').setAttribute('aria-label', label);
    for (const action of ACTIONS) {
      const button = createElement(`<button type="button" class="${action.name.toLowerCase()}">${action.name}</button>`);
      button.setAttribute('aria-label', `${action.name} ${label}`);
      // The second click of a double click could hit the button that has moved up, and remove another job.
      button.onclick = ({ detail: clicks }) => clicks < 2 && this.#act(job, action);
      find(row, '.actions').append(button);
    }
    this.#rows.set(id, row);
    return row;
  }

  #renderRow(row: HTMLElement, job: Job): void {
    const { id, state, progress } = job;
    const pending = this.#pending.get(id);
    const isUnknown = isOpen(job) && (this.#feed.connection !== 'online' || hasLostProgress(job));
    const text = isUnknown ? 'Reconnecting…' : describe(job);
    // Screen readers hear of a job's end, but not of each position and percentage.
    const hasJustEnded = row.dataset.state !== undefined && row.dataset.state !== state && !isOpen(job);
    if (hasJustEnded) setText(find(this.#section, '.news'), `${fileOf(job).name}: ${text}`);
    row.dataset.state = state;
    setText(find(row, '.state'), pending?.pendingText ?? text);
    const hasBar = state === 'running' && !isUnknown && !pending;
    const done = progress?.kind === 'progress' ? progress.done : 1;
    find(row, 'progress').hidden = !hasBar;
    showProgress(row, hasBar && done < 1 ? done : undefined);
    for (const { name, isOffered } of ACTIONS) {
      const button = find(row, `.${name.toLowerCase()}`);
      setHidden(button, !isOffered(job), row);
      // A disabled button would lose the focus.
      button.setAttribute('aria-disabled', String(pending !== undefined));
    }
  }

  async #act(job: Job, action: Action): Promise<void> {
    const { id } = job;
    if (this.#pending.has(id)) return;
    const alert = find(this.#section, '.alert');
    setText(alert, '');
    this.#pending.set(id, action);
    this.#render();
    const work = action.run(id, () => this.#findRetryProblem(job));
    // Some browsers take a download for leaving the page.
    const { problem, nextId = '' } = await (action.run === download ? work : keepTabOpen(work));
    // The user has left in the meantime.
    if (!this.#pending.has(id)) return;
    if (problem) setText(alert, `${fileOf(job).name}: ${problem}`);
    const hasFocus = this.#rows.get(id)?.contains(document.activeElement);
    const reloaded = this.#feed.reload();
    if (!problem) await reloaded;
    this.#pending.delete(id);
    this.#render();
    if (hasFocus) this.#rows.get(nextId)?.focus();
  }
}

/** The list leaves out the progress of a run whose gateway has fallen silent, until another gateway takes the job over. */
function hasLostProgress({ state, progress, items, firstItemOfRun = 0 }: Job): boolean {
  return state === 'running' && progress === undefined && items > firstItemOfRun;
}

function describe({ state, position, progress, code = 'UNKNOWN', error }: Job): string {
  switch (state) {
    case 'waiting':
      return position ? `Number ${position} in the queue` : 'Waiting';
    case 'running':
      if (progress === undefined) return 'Running';
      return progress.kind === 'progress' && progress.done < 1 ? `Running on ${progress.worker}` : 'Finishing';
    case 'succeeded':
      return 'Done';
    case 'failed':
      return `Failed. ${error?.details?.reason ?? FAILURE_TEXTS[code] ?? FAULT_TEXT}`;
    case 'cancelled':
      return 'Cancelled';
  }
}

function mayRetry({ state, code = 'UNKNOWN' }: Job): boolean {
  return state === 'failed' && !FINAL_CODES.includes(code);
}

/** With these codes, a retry would fail in the same way. So give one of them to each error of yours that a file itself causes. */
const FINAL_CODES = ['INVALID_ARGUMENT', 'OUT_OF_RANGE', 'RESOURCE_EXHAUSTED', 'FAILED_PRECONDITION', 'DATA_LOSS'];

/** For the errors that have no `reason`. */
const FAILURE_TEXTS: Record<string, string> = {
  ABORTED: 'Crashes or an outage of the service have interrupted the job too often. A retry may succeed.',
  DEADLINE_EXCEEDED: 'The job has taken longer than the service allows. A retry may be faster.',
  INVALID_ARGUMENT: 'The service cannot process this file.',
  OUT_OF_RANGE: 'The service cannot process this file.',
  RESOURCE_EXHAUSTED: 'The job has exceeded a limit of the service.',
  FAILED_PRECONDITION: 'The service can no longer run this job. Upload the file again.',
  DATA_LOSS: 'The service has lost the data of this job. Upload the file again.',
};
const FAULT_TEXT = 'A fault in the service has stopped the job. A retry may succeed later.';

interface Action {
  name: string;
  isOffered(job: Job): boolean;
  pendingText?: string;
  run(id: string, findProblem: () => Promise<string | undefined>): Promise<Outcome>;
}

const ACTIONS: Action[] = [
  { name: 'Cancel', isOffered: isOpen, pendingText: 'Cancelling…', run: cancel },
  { name: 'Download', isOffered: ({ state }) => state === 'succeeded', run: download },
  { name: 'Retry', isOffered: mayRetry, pendingText: 'Submitting again…', run: retry },
  { name: 'Remove', isOffered: (job) => !isOpen(job), pendingText: 'Removing…', run: remove },
];

const CONNECTION_TEXTS = {
  connecting: 'Loading…',
  online: '',
  offline: 'The service cannot be reached. This page keeps trying.',
  loggedOut: 'You are not logged in.',
  expired: 'Your login has expired.',
};

const SECTION = `<section class="jobs">
  <h2 tabindex="-1">Your jobs</h2>
  <div class="notices">
    <p class="connection" role="status"></p>
    <a class="login" href="/login">Log in</a>
    <p class="alert error" role="alert"></p>
  </div>
  <p class="news" role="status"></p>
  <ul></ul>
  <button type="button" class="older">Show older jobs</button>
</section>`;

const ROW = `<li tabindex="-1">
  <h3 dir="auto"></h3>
  <p class="hint"><span class="size"></span><time></time></p>
  <p class="status"><span class="state"></span><span class="percent"></span></p>
  <progress></progress>
  <div class="actions"></div>
</li>`;
