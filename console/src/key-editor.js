// Creates or edits a key. A save succeeds only on the revision that the user has seen. After a conflict, the dialog keeps
// the draft, shows the other value, and lets the user decide.
/** @import { Folder } from "./keys.js" */
/** @import { Entry } from "./store.js" */
import { hasCode } from "./client.js";
import { openDialog } from "./dialog.js";
import { div, h } from "./dom.js";
import { field, quantityField, select } from "./fields.js";
import { printable, TIME_UNITS } from "./format.js";
import { folderOf } from "./store.js";
import { valueEditor, valueView } from "./value.js";
import { notice, toast } from "./widgets.js";

const TTL_MS_SUGGESTED = 3_600_000;

/**
 * @param {Folder} folder
 * @param {Entry} [entry] Absent for a new key.
 */
export function editKey(folder, entry) {
  const { store } = folder;
  const name = h("input", {
    class: "mono",
    required: true,
    spellcheck: "false",
    autocapitalize: "off",
    value: folderOf(folder.prefix),
  });
  const value = valueEditor(entry);
  const expiry = expiryField(entry);
  const conflict = h("div", { class: "stack slot", tabindex: -1 });
  let revision = entry?.revision ?? 0;

  /** @returns {Promise<void | "stay">} */
  async function run() {
    const key = entry?.key ?? name.value;
    try {
      await store.write(key, value.content(), revision, expiry.value());
    } catch (error) {
      if (!hasCode(error, "precondition_failed")) throw error;
      if (!entry)
        throw new Error("A key with this name exists. Choose another name, or edit that key.", { cause: error });
      showConflict(await store.read(key));
      return "stay";
    }
    dialog.close();
    folder.refresh();
    if (!entry) location.hash = folder.linkToKey(key);
    toast(entry ? "Key saved" : "Key created");
  }

  /** @param {Entry} [theirs] */
  function showConflict(theirs) {
    revision = theirs?.revision ?? 0;
    const message = theirs
      ? `Somebody else changed this key while you edited it, so nothing was saved. ${theirs.collection ? "It now holds a collection" : "This is their value"}, at revision ${revision}.`
      : "This key was deleted or expired while you edited it, so nothing was saved. Its former expiry is gone too.";
    conflict.replaceChildren(notice("warning", message), ...(theirs && !theirs.collection ? [valueView(theirs)] : []));
    dialog.submit.textContent = theirs ? "Overwrite their value" : "Create the key again";
    dialog.submit.classList.toggle("danger", theirs !== undefined);
    conflict.focus();
    dialog.submit.scrollIntoView({ block: "nearest" });
  }

  const dialog = openDialog({
    title: entry ? "Edit key" : `New key in the ${store.name}`,
    body: [
      entry
        ? h("p", {}, h("code", {}, printable(entry.key)))
        : field("Key", name, "A slash makes a folder, as in users/42."),
      value.element,
      expiry.element,
      conflict,
    ],
    action: { label: entry ? "Save" : "Create", run },
    isWide: true,
  });
  name.setSelectionRange(name.value.length, name.value.length);
}

/** @param {Entry} [entry] */
function expiryField(entry) {
  // "Keep" is the default even for a key without an expiry: a touch can add one without changing the revision.
  const choice = select({ ...(entry && { keep: "Keep as it is" }), never: "No expiry", after: "Expire after…" });
  const ttl = quantityField("Time to live", TIME_UNITS, TTL_MS_SUGGESTED);
  choice.onchange = () => (ttl.element.hidden = ttl.element.disabled = choice.value !== "after");
  ttl.element.hidden = ttl.element.disabled = true;
  return {
    element: div("columns", field("Expiry", choice), ttl.element),
    value: () => (choice.value === "keep" || choice.value === "never" ? choice.value : ttl.value()),
  };
}
