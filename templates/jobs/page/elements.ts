/** Changes elements so that keyboards and screen readers can keep up. */

/** Creates an element from the page's own markup. Never put a user's text into `html`: use `setText`. */
export function createElement(html: string): HTMLElement {
  const template = document.createElement('template');
  template.innerHTML = html;
  return template.content.firstElementChild as HTMLElement;
}

export function find(parent: ParentNode, selector: string): HTMLElement {
  return parent.querySelector<HTMLElement>(selector)!;
}

/** Leaves an unchanged text alone, which a screen reader would otherwise read again. */
export function setText(element: Element, text: string): void {
  if (element.textContent !== text) element.textContent = text;
}

/** Hides or shows an element. If that hides the focus, `heir` gets it. */
export function setHidden(element: HTMLElement, isHidden: boolean, heir: HTMLElement): void {
  if (isHidden && element.contains(document.activeElement)) heir.focus({ preventScroll: true });
  element.hidden = isHidden;
}

/** Shows a share from 0 to 1 in the bar and the percentage of `parent`. Without a share, the bar is indeterminate. */
export function showProgress(parent: HTMLElement, share: number | undefined): void {
  const bar = parent.querySelector('progress')!;
  if (share === undefined) bar.removeAttribute('value');
  else bar.value = share;
  setText(find(parent, '.percent'), share === undefined ? '' : `${Math.floor(100 * share)} %`);
}

/** Rounds down, so that the page never promises more of a quota than is left. */
export function formatBytes(bytes: number): string {
  const units = [bytes === 1 ? 'byte' : 'bytes', 'KiB', 'MiB', 'GiB', 'TiB'];
  let power = 0;
  while (bytes >= 1024 ** (power + 1) && power < units.length - 1) power++;
  const amount = Math.floor((10 * bytes) / 1024 ** power) / 10;
  return `${amount.toLocaleString()}\u00a0${units[power]}`;
}

/** Has the browser ask before the tab closes, until `work` has ended. */
export async function keepTabOpen<T>(work: Promise<T>): Promise<T> {
  const warn = (event: Event): void => event.preventDefault();
  addEventListener('beforeunload', warn);
  return work.finally(() => removeEventListener('beforeunload', warn));
}
