/** The elements of the page, and the functions that change them. */
export const form = document.querySelector('form')!;
export const stopButton = document.querySelector<HTMLButtonElement>('#stop')!;
export const inputs = {
  file: document.querySelector<HTMLInputElement>('#file')!,
  output: document.querySelector<HTMLSelectElement>('#output')!,
  seconds: document.querySelector<HTMLInputElement>('#seconds')!,
};

const fields = document.querySelector('fieldset')!;
const startButton = document.querySelector<HTMLButtonElement>('#start')!;
const panel = document.querySelector<HTMLElement>('#job')!;
const status = document.querySelector('output')!;
const percent = document.querySelector('#percent')!;
const bar = document.querySelector('progress')!;
const link = document.querySelector<HTMLAnchorElement>('#download')!;

export function setRunning(isRunning: boolean): void {
  [fields.disabled, startButton.disabled, stopButton.disabled] = [isRunning, isRunning, !isRunning];
}

/** Without `text` or `share`, that part of the status stays as it is. */
export function showStatus(
  state: 'working' | 'reconnecting' | 'stopped' | 'failed' | 'done',
  text: string = status.value,
  share: number = bar.value,
): void {
  [panel.hidden, link.hidden, panel.dataset.state] = [false, true, state];
  // A screen reader announces each change of the output.
  if (status.value !== text) status.value = text;
  bar.value = share;
  percent.textContent = `${Math.floor(100 * share)} %`;
}

export function showResult(url: string): void {
  showStatus('done', 'Done', 1);
  [link.href, link.hidden] = [url, false];
}

/** Shows a message beside its field, or as the status if the form has no such field. */
export function showFieldError(name: string, message: string): void {
  const place = document.getElementById(`${name}-error`);
  if (place === null) {
    showStatus('failed', message);
    return;
  }
  [panel.hidden, place.textContent] = [true, message];
  document.getElementById(name)?.setAttribute('aria-invalid', 'true');
}

export function clearErrors(): void {
  for (const [name, input] of Object.entries(inputs)) {
    input.removeAttribute('aria-invalid');
    document.getElementById(`${name}-error`)!.textContent = '';
  }
}
