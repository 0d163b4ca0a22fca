// The members of the selected collection, page by page, and the dialogs that change them.
/** @import { Folder } from "./keys.js" */
/** @import { Member } from "./members.js" */
import { openDialog } from "./dialog.js";
import { div, h, render } from "./dom.js";
import { field } from "./fields.js";
import { printable } from "./format.js";
import { addMember, changeMember, readMembers, TYPES } from "./members.js";
import { mayWrite } from "./session.js";
import { textOf } from "./value.js";
import { badge, button, pager, toast } from "./widgets.js";

/** @param {string} base64 */
const decode = (base64) => textOf(Uint8Array.from(atob(base64), (char) => char.charCodeAt(0)));

/** @param {string} base64 */
function shown(base64) {
  const text = decode(base64);
  return text === undefined ? [printable(base64), " ", badge("base64")] : printable(text);
}

/** @param {Member} field */
const shownField = ({ name = "", value = "" }) =>
  h("div", {}, h("span", { class: "muted" }, shown(name), ": "), shown(value));

/**
 * @param {Folder} folder
 * @param {string} key
 * @param {AbortSignal} signal
 */
export function showMembers(folder, key, signal) {
  const element = div("stack members");
  /** @param {CollectionType} type */
  const isWritable = (type) => mayWrite(folder.session, key) && !TYPES[type].isReadOnly;
  /** @type {(number | string)[]} Where each page up to the shown one begins. */
  let starts = [0];
  /** @type {CollectionType | undefined} */
  let shownType;

  /** @param {(number | string)[]} wanted */
  function turnTo(wanted) {
    starts = wanted;
    folder.refresh();
  }

  /** @param {CollectionType} type */
  async function read(type) {
    if (type !== shownType) [starts, shownType] = [[0], type];
    const pages = starts;
    const { members, next } = await readMembers(folder.store, key, type, pages.at(-1) ?? 0, signal);
    const { name, value } = TYPES[type];
    const titles = [name ?? "Index", value, isWritable(type) && "Actions"].map(
      (title) => title && h("th", { class: title === "Actions" ? "number muted" : "muted" }, title),
    );
    const rows = members.map((member) => row(type, member));
    render(
      element,
      h("table", { "aria-label": "Members" }, h("thead", {}, h("tr", {}, titles)), h("tbody", {}, rows)),
      pager(
        `Page ${pages.length}`,
        pages.length > 1 && (() => turnTo(pages.slice(0, -1))),
        next !== undefined && (() => turnTo([...pages, next])),
      ),
    );
  }

  /** @type {(type: CollectionType, member: Member) => HTMLElement} */
  function row(type, member) {
    const { name, index, value, fields } = member;
    // A text area would change the line endings.
    const isEditable = value !== undefined && decode(value)?.includes("\r") === false;
    const actions = [
      isEditable && button("Edit", () => editMember(folder, key, type, member), { kind: "quiet" }),
      button("Remove", () => remove(folder, key, type, member), { kind: "quiet" }),
    ];
    return h(
      "tr",
      // Equal ids keep a row's buttons, so the id must change with the member.
      { "data-id": `${name ?? index} ${value}` },
      h("td", { class: "mono" }, name === undefined ? String(index) : shown(name)),
      value !== undefined && h("td", { class: "mono" }, shown(value)),
      fields && h("td", { class: "mono" }, fields.map(shownField)),
      isWritable(type) && h("td", {}, div("actions", actions)),
    );
  }

  return { element, read };
}

/** @type {(folder: Folder, key: string, type: CollectionType, member?: Member) => void} */
export function editMember(folder, key, type, member) {
  const labels = TYPES[type];
  const name = h("input", { class: "mono", spellcheck: "false", autocapitalize: "off" });
  const value = h("textarea", { class: "mono", spellcheck: "false", rows: type === "zset" ? 1 : 6 });
  value.value = decode(member?.value ?? "") ?? "";
  async function run() {
    const { store } = folder;
    const change = member
      ? changeMember(store, key, type, member, value.value)
      : addMember(store, key, type, name.value, value.value);
    await change.finally(folder.refresh);
    toast(member ? "Member saved" : "Member added");
  }
  const head = member
    ? member.name !== undefined && h("p", {}, h("code", {}, shown(member.name)))
    : labels.name && field(labels.name, name);
  const body = [head, labels.value && field(labels.value, value)];
  openDialog({ title: member ? "Edit member" : "New member", body, action: { label: member ? "Save" : "Add", run } });
}

/** @type {(folder: Folder, key: string, type: CollectionType, member: Member) => void} */
function remove(folder, key, type, member) {
  async function run() {
    await changeMember(folder.store, key, type, member).finally(folder.refresh);
    toast("Member removed");
  }
  const body = h(
    "p",
    {},
    h("code", {}, shown(member.name ?? member.value ?? "")),
    " will be removed. This cannot be undone.",
  );
  openDialog({ title: "Remove this member?", body, action: { label: "Remove member", destroys: true, run } });
}
