/**
 * Runs `render`, and keeps the keyboard's focus on the button of the same node. Rendering reuses
 * buttons by position, so after a list is sorted, the focused one would stand for another node.
 *
 * @param {() => void} render
 */
export function renderKeepingFocus(render) {
  const button = document.activeElement;
  const list = button?.closest('tbody, ul');
  if (!(button instanceof HTMLButtonElement) || !list) {
    render();
    return;
  }
  const nodeId = button.value;
  render();
  if (button.isConnected && button.value === nodeId) return;
  button.blur();
  const buttonOfNode = [...list.querySelectorAll('button')].find(({ value }) => value === nodeId);
  buttonOfNode?.focus({ preventScroll: true });
}
