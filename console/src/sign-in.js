// The sign-in page.
/** @import { Session } from "./session.js" */
import { div, h, render } from "./dom.js";
import { field } from "./fields.js";
import { openSession } from "./session.js";
import { brand, failure, notice } from "./widgets.js";

/**
 * @param {{apiKey?: string, reason?: string}} start An API key to try at once, or the reason why a session ended.
 * @param {(session: Session) => unknown} onSession
 */
export function signInPage({ apiKey, reason }, onSession) {
  const input = h("input", { type: "password", class: "mono", required: true, autocomplete: "off" });
  const submit = h("button", { class: "button primary" }, "Sign in");
  const errors = div("slot", reason && notice("warning", reason));

  /** @param {string} key */
  async function signIn(key) {
    render(errors);
    submit.disabled = true;
    submit.textContent = "Signing in…";
    try {
      onSession(await openSession(key.trim()));
    } catch (error) {
      render(errors, failure(error));
      submit.disabled = false;
      submit.textContent = "Sign in";
      input.select();
    }
  }

  /** @param {Event} event */
  function onsubmit(event) {
    event.preventDefault();
    void signIn(input.value);
  }

  if (apiKey !== undefined) void signIn(apiKey);
  const form = h(
    "form",
    { class: "card padded stack", onsubmit },
    div("", h("h1", {}, "Sign in"), h("p", { class: "muted" }, `to the node at ${location.host}`)),
    field("API key", input, "A tenant's key shows its data. An operator's key shows the tenants and the cluster."),
    errors,
    submit,
  );
  const note = h("p", { class: "hint" }, "The key stays in this tab's memory. A reload signs you out.");
  return h("main", { class: "sign-in" }, brand(), form, note);
}
