// Modal dialogs. The browser's <dialog> keeps the focus inside, and returns it afterwards.
/** @import { Child } from "./dom.js" */
import { div, h, render } from "./dom.js";
import { button, failure, notice } from "./widgets.js";

const SLOW_MS = 5000;

/**
 * @typedef {object} Action
 * @property {string} label
 * @property {boolean} [destroys] Makes the button red.
 * @property {() => Promise<void | "stay">} run The dialog shows what it throws, and closes if it returns nothing.
 */

/**
 * @param {object} options
 * @param {string} options.title
 * @param {Child} options.body
 * @param {Action} [options.action]
 * @param {string} [options.dismiss] The label of the button that closes the dialog.
 * @param {string} [options.loss] What closing the dialog loses. The first Escape then only warns.
 * @param {boolean} [options.isWide]
 */
export function openDialog({ title, body, action, dismiss = action ? "Cancel" : "Close", loss, isWide }) {
  const closed = new AbortController();
  const errors = div("slot");
  const close = () => dialog.close();
  let isBusy = false;
  // The second half of a double click must not answer a question that the first half raised.
  const onclick = (/** @type {MouseEvent} */ event) => event.detail < 2;
  const submit = h("button", { class: `button primary ${action?.destroys ? "danger" : ""}`, onclick }, action?.label);

  /** @param {Event} event */
  async function onsubmit(event) {
    event.preventDefault();
    if (isBusy || !action) return;
    isBusy = true;
    submit.ariaDisabled = "true";
    render(errors);
    const waiting = notice("warning", "Still waiting for the node. Closing this dialog does not stop the request.");
    const timer = setTimeout(() => render(errors, waiting), SLOW_MS);
    try {
      if ((await action.run()) !== "stay") close();
      render(errors);
    } catch (error) {
      if (!dialog.open) openDialog({ title, body: failure(error) }); // Closing does not stop a request.
      render(errors, failure(error));
      errors.scrollIntoView({ block: "nearest" });
    }
    clearTimeout(timer);
    isBusy = false;
    submit.ariaDisabled = null;
  }

  /** @param {Event} event */
  function oncancel(event) {
    if (!loss) return;
    event.preventDefault();
    render(errors, notice("warning", `${loss} Press Escape again to close the dialog.`));
    loss = undefined;
  }

  function onclose() {
    closed.abort();
    dialog.remove();
  }

  const oninput = () => void (loss = "Your changes are not saved.");
  const buttons = div("actions", button(dismiss, close), action && submit);
  const form = h("form", { class: "stack", onsubmit, oninput }, h("h2", {}, title), body, errors, buttons);
  const dialog = h("dialog", { class: isWide && "wide", "aria-label": title, oncancel, onclose }, form);
  document.body.append(dialog);
  dialog.showModal();
  return { close, submit, signal: closed.signal };
}
