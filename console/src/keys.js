// The Keys screen: usage above, a folder's list on the left, the selected key on the right. One watch refreshes both.
/** @import { Session } from "./session.js" */
import { div, h, render, span } from "./dom.js";
import { printable } from "./format.js";
import { showKey } from "./key-detail.js";
import { editKey } from "./key-editor.js";
import { showLargest } from "./key-largest.js";
import { showList, showPermitted } from "./key-list.js";
import { href } from "./route.js";
import { mayRead } from "./session.js";
import { folderOf, Store, STORE_NAMES } from "./store.js";
import { keepFresh, restartable } from "./tasks.js";
import { usageTiles } from "./usage.js";
import { watch } from "./watch.js";
import { button, empty, pageHead, searchBox, tile } from "./widgets.js";

const USAGE_REFRESH_MS = 5000;
const TYPING_PAUSE_MS = 200;

/**
 * The folder or search that the screen shows.
 * @typedef {object} Folder
 * @property {Session} session
 * @property {Store} store
 * @property {string} prefix
 * @property {(prefix: string, key?: string) => string} link
 * @property {(key: string) => string} linkToKey Shows a key within its own folder.
 * @property {() => void} refresh
 */

/** @type {(session: Session, signal: AbortSignal) => import("./main.js").Screen} */
export function keysScreen(session, signal) {
  const [nextFolder, nextKey] = [restartable(signal), restartable(signal)];
  const [head, tiles, errors, crumbs, live] = [div(""), div("tiles"), div("slot"), div("crumbs"), span("live")];
  const stores = h("nav", { class: "segments", "aria-label": "Stores" });
  const [list, listErrors] = [div("listing"), div("slot inset")];
  const detail = h("section", { class: "card detail", "aria-label": "Selected key", tabindex: -1 });
  const search = searchBox("Search by prefix", onSearch);
  const toolbar = div("toolbar", stores, search.element);
  const browser = h("section", { class: "card browser", "aria-label": "Keys and folders", tabindex: -1 });
  browser.append(toolbar, div("path", crumbs, live), listErrors, list);
  const element = div("stack keys", head, errors, tiles, div("panes", browser, detail));

  /** @type {Folder | undefined} */
  let folder;
  let selected = "";
  let listView = { refresh() {}, redraw() {} };
  let refreshKey = () => {};
  let typing = 0;
  /** @type {string | undefined} The prefix that came from the search box, where the user may have typed on since. */
  let searched;

  render(
    tiles,
    ["Value Store", "Cache", "Requests, last hour", "Refused, last hour"].map((label) => tile(label, "–")),
  );
  const refreshUsage = keepFresh(signal, errors, async () => {
    /** @type {[Limits, Traffic]} */
    const [limits, traffic] = await Promise.all([
      session.client.json("limits", { signal }),
      session.client.json("stats", { signal }),
    ]);
    session.client.rateLimit = limits.max_limits.rate_per_second_data_limit ?? Infinity;
    render(tiles, usageTiles(limits, traffic));
    return USAGE_REFRESH_MS;
  });

  function onSearch() {
    clearTimeout(typing);
    typing = setTimeout(() => {
      searched = search.input.value;
      if (folder && !signal.aborted) location.replace(folder.link(searched));
    }, TYPING_PAUSE_MS);
  }

  /** @type {(id: StoreId, prefix: string) => Folder} */
  function openFolder(id, prefix) {
    const folderSignal = nextFolder();
    const store = new Store(session.client, id);
    /** @type {Folder} */
    const opened = {
      session,
      store,
      prefix,
      link: (to, key = "") => href("keys", { store: id, prefix: to, key }),
      linkToKey: (key) => opened.link(mayRead(session, folderOf(key)) ? folderOf(key) : key, key),
      refresh: () => [listView.refresh, refreshKey, refreshUsage].forEach((refresh) => refresh()),
    };
    if (prefix !== searched) search.input.value = prefix;
    searched = undefined;
    render(head, folderHead(opened));
    render(stores, storeLinks(opened));
    render(crumbs, breadcrumbs(opened));
    render(live);
    if (!mayRead(session, prefix)) {
      listView = showPermitted(list, listErrors, opened);
      return opened;
    }
    listView = showList(list, listErrors, opened, () => selected, folderSignal);
    void watch(store, prefix, folderSignal, {
      onState: (isLive) => render(live, span(isLive ? "dot ok" : "dot warning"), isLive ? "Live" : "Reconnecting…"),
      onChange(key) {
        listView.refresh();
        if (key === undefined || key === selected) refreshKey();
      },
    });
    return opened;
  }

  /** @param {URLSearchParams} parameters */
  function show(parameters) {
    const id = parameters.get("store") === "cache" ? "cache" : "vs";
    const prefix = parameters.get("prefix") ?? "";
    const row = list.querySelector("[aria-current]");
    const hadFocus = detail.contains(document.activeElement);
    selected = parameters.get("key") ?? "";
    if (folder?.store.id === id && folder.prefix === prefix) listView.redraw();
    else folder = openFolder(id, prefix);

    const keySignal = nextKey();
    element.classList.toggle("has-selection", selected !== "");
    if (selected) {
      refreshKey = showKey(detail, folder, selected, keySignal);
      detail.focus();
    } else {
      detail.replaceChildren(
        empty("keys", "No key selected", "Select a key to see its value, revision and time left."),
      );
      if (hadFocus) (row instanceof HTMLElement && row.isConnected ? row : browser).focus();
    }
  }

  detail.onkeydown = (event) => {
    if (event.key === "Escape" && folder) location.hash = folder.link(folder.prefix);
  };
  return { element, show };
}

/** @param {Folder} folder */
function folderHead(folder) {
  const { session, prefix } = folder;
  return pageHead(
    "Keys",
    session.role === "root"
      ? "The root key's own data. To see a tenant's data, sign in with its key."
      : `The data of ${printable(session.name)}`,
    mayRead(session, prefix) && button("Largest keys", () => showLargest(folder), { symbol: "bars" }),
    session.rights.write.length > 0 && button("New key", () => editKey(folder), { kind: "primary", symbol: "plus" }),
  );
}

/** @param {Folder} folder */
function storeLinks({ store }) {
  return Object.entries(STORE_NAMES).map(([id, name]) =>
    h("a", { href: href("keys", { store: id }), "aria-current": id === store.id && "true" }, name),
  );
}

/** @param {Folder} folder */
function breadcrumbs({ prefix, link }) {
  const folders = [...prefix.matchAll(/[^/]*\//g)].map(({ 0: name, index }) =>
    h("a", { class: "mono", href: link(prefix.slice(0, index) + name) }, printable(name)),
  );
  return [h("a", { href: link("") }, "All keys"), folders];
}
