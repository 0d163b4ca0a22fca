// The dialog that shows a new API key once, with the snippets that use it.
/** @import { Client } from "./client.js" */
import { copy } from "./clipboard.js";
import { openDialog } from "./dialog.js";
import { div, h, render, span } from "./dom.js";
import { guides } from "./snippets.js";
import { button, failure, loading, notice, segments } from "./widgets.js";

/** @type {(title: string, text: string) => HTMLElement} */
function copyable(title, text) {
  const result = h("span", { class: "hint", role: "status" });
  const onCopy = async () => render(result, (await copy(text)) ? "Copied" : "Select the text and copy it yourself.");
  const action = div("copy-row", result, button("Copy", onCopy, { kind: "quiet", symbol: "copy" }));
  const head = div("value-head", span("label", title), action);
  return h("div", { class: "value snippet", role: "group", "aria-label": title }, head, h("pre", {}, text));
}

/** @type {(status: ClusterStatus, secret: string) => HTMLElement} */
function snippets(status, secret) {
  const all = guides(status, secret);
  const names = Object.fromEntries(Object.keys(all).map((name) => [name, name]));
  const [tabs, content] = [div(""), div("stack")];
  /** @param {string} name */
  function select(name) {
    const blocks = Object.entries(all[name]?.code ?? {}).map(([title, text]) => copyable(title, text));
    render(tabs, segments("Clients", names, name, select));
    content.replaceChildren(h("p", { class: "muted" }, all[name]?.advice), ...blocks);
  }
  select("Redis");
  const isPartial = status.endpoints.length < status.nodes.length;
  const missing = isPartial && notice("warning", "The snippets lack the addresses of nodes that do not respond.");
  return div("stack", h("h2", {}, "Connect"), missing, tabs, content);
}

/** @type {(client: Client, title: string, secret: string, remark: string) => void} */
export function showSecret(client, title, secret, remark) {
  const pending = loading();
  const warning = notice("warning", `Copy the API key now. It is shown only this once. ${remark}`);
  const body = [warning, copyable("API key", secret), pending];
  openDialog({ title, body, dismiss: "Done", loss: "The API key cannot be shown again.", isWide: true });
  client
    .json("admin/cluster/status")
    .then((status) => pending.replaceWith(snippets(status, secret)))
    .catch((error) => pending.replaceWith(failure(error)));
}
