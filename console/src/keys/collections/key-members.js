// The members of the selected collection, page by page, from a position or through a search.
/** @import { Folder } from "../keys.js" */
/** @import { Member } from "./members.js" */
import { mayWrite } from "../../session/session.js";
import { div, h, render } from "../../ui/dom.js";
import { duration } from "../../ui/format.js";
import { icon } from "../../ui/icons.js";
import { paging } from "../../ui/paging.js";
import { decode, inlineView } from "../../ui/value.js";
import { searchBox } from "../../ui/widgets.js";
import { editMember, removeMember } from "./member-dialogs.js";
import { readMembers, TYPES } from "./members.js";
import { idView } from "./stream-tables.js";

/** How often a page with expiring fields is read again. */
const COUNTDOWN_MS = 2000;

/** @typedef {{type: CollectionType, length: number}} Collection */

/** @type {(label: string, symbol: "edit" | "trash", onclick: () => void) => HTMLElement} */
const rowButton = (label, symbol, onclick) =>
  h("button", { class: "button quiet", title: label, "aria-label": label, onclick }, icon(symbol));

/** @param {Member} field */
const shownField = ({ name = "", value = "" }) =>
  h("div", {}, h("span", { class: "muted" }, inlineView(name), ": "), inlineView(value));

/**
 * @param {Folder} folder
 * @param {string} key
 * @param {() => void} refresh Causes a call of `read`.
 * @param {AbortSignal} signal
 * @returns {{element: HTMLElement, read: (collection: Collection) => Promise<number | void>}} `read` may return the
 * milliseconds after which it needs another call.
 */
export function showMembers(folder, key, refresh, signal) {
  const search = searchBox("Search members", () => restart(jump));
  const jump = h("input", { class: "jump", oninput: () => restart(search.input) });
  const page = div("");
  const element = div("stack members", div("controls", search.element, jump), page);
  const isWritable = mayWrite(folder.session, key);
  const pages = paging(refresh);
  /** @type {CollectionType | undefined} */
  let shownType;

  /** @param {HTMLInputElement} other A search and a position exclude each other. */
  function restart(other) {
    other.value = "";
    pages.reset();
    refresh();
  }

  /** @param {Collection} collection */
  async function read(collection) {
    const { type } = collection;
    const { name, value, position = "" } = TYPES[type];
    if (type !== shownType) {
      [shownType, jump.value] = [type, ""];
      pages.reset();
    }
    jump.hidden = !position;
    jump.ariaLabel = jump.placeholder = `Go to ${position.toLowerCase()}`;
    const { from, footer } = pages.current();
    const query = { type, from: from ?? startAt(jump.value.trim(), collection), search: search.input.value };
    const { members, next } = await readMembers(folder.store, key, query, signal);
    const titles = [members[0]?.index !== undefined && position, name, value, isWritable && "Actions"].map(
      (title) => title && h("th", { class: `muted column-${title.toLowerCase()}` }, title),
    );
    const rows = members.map((member) => row(type, member));
    render(
      page,
      rows.length > 0
        ? h("table", { "aria-label": "Members" }, h("thead", {}, h("tr", {}, titles)), h("tbody", {}, rows))
        : h(
            "p",
            { class: "empty muted" },
            next ? "Nothing found so far. Next continues the search." : "Nothing found.",
          ),
      footer(next),
    );
    return members.some(({ ttlMs }) => ttlMs !== undefined) ? COUNTDOWN_MS : undefined;
  }

  /** @type {(type: CollectionType, member: Member) => HTMLElement} */
  function row(type, member) {
    const { name, index, value, fields, ttlMs } = member;
    // A text area would change the line endings.
    const isEditable = value !== undefined && decode(value)?.includes("\r") === false;
    const expiry = ttlMs !== undefined && div("muted", `Expires in ${duration(ttlMs)}`);
    const actions = [
      isEditable && rowButton("Edit", "edit", () => editMember(folder, key, type, member)),
      rowButton("Remove", "trash", () => removeMember(folder, key, type, member)),
    ];
    return h(
      "tr",
      // Equal ids keep a row's buttons, so the id must change with the member.
      { "data-id": `${name ?? index} ${value}` },
      index !== undefined && h("td", { class: "mono muted" }, String(index)),
      name !== undefined && (fields ? h("td", {}, idView(name)) : h("td", { class: "mono" }, inlineView(name))),
      value !== undefined && h("td", { class: "mono" }, inlineView(value), expiry),
      fields && h("td", { class: "mono" }, fields.map(shownField)),
      isWritable && h("td", {}, div("actions", actions)),
    );
  }

  return { element, read };
}

/** @type {(position: string, collection: Collection) => string} A negative rank or index counts from the end. */
function startAt(position, { type, length }) {
  if (type === "stream") {
    if (!/^(\d+(-\d*)?)?$/.test(position))
      throw new Error("An id is a time in milliseconds, such as 1700000000000 or 1700000000000-1.");
    return position.replace(/-$/, "") || "+";
  }
  if (!/^-?\d*$/.test(position))
    throw new Error("A rank or index is a whole number. The first is 0, and the last is -1.");
  const index = Number(position) || 0;
  return String(index < 0 ? Math.max(0, length + index) : Math.min(index, length));
}
