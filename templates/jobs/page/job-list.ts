/** Shows the jobs of a feed, with their buttons. */
import { createElement, find, keepTabOpen, setHidden, setText, showProgress } from './elements.ts';
import { cancel, download, type Outcome, remove, retry } from './job-actions.ts';
import { isOpen, type Job, type JobFeed } from './job-feed.ts';

export class JobList {
  readonly #feed: JobFeed;
  readonly #section = createElement(SECTION);
  readonly #heading = find(this.#section, 'h2');
  readonly #rows = new Map<string, HTMLElement>();
  /** For each job, the action that the service has not confirmed yet. */
  readonly #pending = new Map<string, Action>();

  constructor(feed: JobFeed, parent: HTMLElement) {
    this.#feed = feed;
    parent.append(this.#section);
    feed.addEventListener('change', () => this.#render());
    find(this.#section, '.older').onclick = () => feed.showOlder();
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
    setHidden(find(this.#section, '.login'), connection !== 'loggedOut', this.#heading);
    setHidden(find(this.#section, '.older'), !hasOlder || jobs.size === 0, (list.lastElementChild ?? this.#heading) as HTMLElement);
  }

  #createRow({ status }: Job): HTMLElement {
    const { id, label = 'Unnamed file', submittedAt } = status;
    const row = createElement(ROW);
    setText(find(row, 'h3'), label);
    setText(find(row, 'time'), new Date(submittedAt).toLocaleString([], { dateStyle: 'medium', timeStyle: 'short' }));
    find(row, 'progress').setAttribute('aria-label', label);
    for (const action of ACTIONS) {
      const button = createElement(`<button type="button" class="${action.name.toLowerCase()}">${action.name}</button>`);
      button.setAttribute('aria-label', `${action.name} ${label}`);
      // The second click of a double click could hit the button that has moved up, and remove another job.
      button.onclick = ({ detail: clicks }) => clicks < 2 && this.#act(id, label, action);
      find(row, '.actions').append(button);
    }
    this.#rows.set(id, row);
    return row;
  }

  #renderRow(row: HTMLElement, job: Job): void {
    const { id, state, label } = job.status;
    const pending = this.#pending.get(id);
    const isUnknown = isOpen(job.status) && this.#feed.connection !== 'online';
    const text = isUnknown ? 'Reconnecting…' : describe(job);
    // Screen readers hear of a job's end, but not of each position and percentage.
    const hasJustEnded = row.dataset.state !== undefined && row.dataset.state !== state && !isOpen(job.status);
    if (hasJustEnded) setText(find(this.#section, '.news'), `${label}: ${text}`);
    row.dataset.state = state;
    setText(find(row, '.state'), pending?.pendingText ?? text);
    const hasBar = state === 'running' && !isUnknown && !pending;
    const done = job.progress?.done ?? 1;
    find(row, 'progress').hidden = !hasBar;
    showProgress(row, hasBar && done < 1 ? done : undefined);
    for (const { name, states } of ACTIONS) {
      const button = find(row, `.${name.toLowerCase()}`);
      setHidden(button, !states.includes(state), row);
      // A disabled button would lose the focus.
      button.setAttribute('aria-disabled', String(pending !== undefined));
    }
  }

  async #act(id: string, label: string, action: Action): Promise<void> {
    if (this.#pending.has(id)) return;
    const alert = find(this.#section, '.alert');
    setText(alert, '');
    this.#pending.set(id, action);
    this.#render();
    const work = action.run(id);
    // Some browsers take a download for leaving the page.
    const { problem, nextId = '' } = await (action.run === download ? work : keepTabOpen(work));
    if (problem) setText(alert, `${label}: ${problem}`);
    const reloaded = this.#feed.reload();
    if (!problem) await reloaded;
    this.#pending.delete(id);
    this.#render();
    if (this.#rows.get(id)?.contains(document.activeElement)) this.#rows.get(nextId)?.focus();
  }
}

function describe({ status, progress, reason = '' }: Job): string {
  switch (status.state) {
    case 'waiting':
      return status.position ? `Number ${status.position} in the queue` : 'Waiting';
    case 'running':
      if (progress === undefined) return 'Running';
      return progress.done < 1 ? `Running on ${progress.worker}` : 'Finishing';
    case 'succeeded':
      return 'Done';
    case 'failed':
      return `Failed. ${reason}`;
    case 'cancelled':
      return 'Cancelled';
  }
}

interface Action {
  name: string;
  /** The states in which a job has this button. */
  states: Job['status']['state'][];
  pendingText?: string;
  run(id: string): Promise<Outcome>;
}

const ACTIONS: Action[] = [
  { name: 'Cancel', states: ['waiting', 'running'], pendingText: 'Cancelling…', run: cancel },
  { name: 'Download', states: ['succeeded'], run: download },
  { name: 'Retry', states: ['failed'], pendingText: 'Submitting again…', run: retry },
  { name: 'Remove', states: ['succeeded', 'failed', 'cancelled'], pendingText: 'Removing…', run: remove },
];

const CONNECTION_TEXTS = {
  connecting: 'Loading…',
  online: '',
  offline: 'The service cannot be reached. This page keeps trying.',
  loggedOut: 'You are not logged in.',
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
  <time class="hint"></time>
  <p class="status"><span class="state"></span><span class="percent"></span></p>
  <progress></progress>
  <div class="actions"></div>
</li>`;
