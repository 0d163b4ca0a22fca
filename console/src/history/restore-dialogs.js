// The dialogs that begin a restore, and the one that finds a deleted tenant.
//
// A restore goes to the position of its dry run, and not to the moment that was typed: "10m ago" moves on.
/** @import { Client } from "../session/client.js" */
/** @import { Child } from "../ui/dom.js" */
import { showSecret } from "../connect/tenant-secret.js";
import { hasCode, newIdempotencyKey } from "../session/client.js";
import { openDialog } from "../ui/dialog.js";
import { h } from "../ui/dom.js";
import { field } from "../ui/fields.js";
import { plural, printable } from "../ui/format.js";
import { href } from "../ui/route.js";
import { instant } from "./restore-card.js";

/** @typedef {{id: string, name: string, isDeleted: boolean}} Subject The name of a deleted tenant may be unknown, and empty. */
/** @typedef {(client: Client, tenant: Subject, earlier: Restore, onBegin: (restore: Restore) => void) => void} RestoreDialog */

const nameInput = (value = "") => h("input", { required: true, spellcheck: "false", autocapitalize: "off", value });

/**
 * @param {Client} client
 * @param {Subject} tenant
 * @param {{title: string, label: string, position?: number, state: Child, effect: string}} question
 * @param {(restore: Restore) => void} onBegin
 */
function confirmInPlace(client, tenant, { title, label, position, state, effect }, onBegin) {
  const options = { json: { key_uuid: tenant.id, at: String(position) }, idempotencyKey: newIdempotencyKey() };
  async function run() {
    const restore = await client.json("admin/history/restore", options);
    dialog.close();
    onBegin(restore);
  }
  const body = [
    h(
      "p",
      {},
      "All data of ",
      h("strong", {}, printable(tenant.name)),
      " is replaced by its state ",
      state,
      `. ${effect}`,
    ),
    h("p", {}, "Its Cache is emptied. Its secrets, rights and limits stay as they are now."),
    h("p", {}, "The tenant is served meanwhile, except for one short pause. You can undo the restore afterwards."),
  ];
  const dialog = openDialog({ title, body, action: { label, destroys: true, run } });
}

/** @type {RestoreDialog} */
export function restoreInPlace(client, tenant, { past, difference }, onBegin) {
  if (!past || !difference) return;
  const { returning, changing, going } = difference;
  const effect = `The dry run found ${plural(returning.count, "key")} to come back, ${plural(changing.count, "key")} to change and ${plural(going.count, "key")} to go. Writes since the dry run are replaced too.`;
  const state = ["as of ", instant(past.at.time)];
  const question = { title: "Restore in place?", label: "Restore", position: past.at.position, state, effect };
  confirmInPlace(client, tenant, question, onBegin);
}

/** @type {RestoreDialog} */
export function undoRestore(client, tenant, { began, undo_position: position }, onBegin) {
  const state = ["just before the restore of ", instant(began)];
  const effect = "Writes since that restore are replaced too.";
  confirmInPlace(
    client,
    tenant,
    { title: "Undo the restore?", label: "Undo restore", position, state, effect },
    onBegin,
  );
}

/** @type {Map<string, {database: string, prefix: string}>} Each tenant's last selection, which its dry run hands on to the restore. */
const selections = new Map();

/** @type {RestoreDialog} */
export function restoreMissing(client, tenant, { past }, onBegin) {
  if (!past) return;
  const [at, last] = [String(past.at.position), selections.get(tenant.id)];
  const database = h("input", { type: "number", min: 0, max: 15, value: last?.database ?? "" });
  const prefix = h("input", { spellcheck: "false", autocapitalize: "off", value: last?.prefix ?? "" });
  const dryRun = h("input", { type: "checkbox" });
  const idempotencyKey = newIdempotencyKey();
  async function run() {
    selections.set(tenant.id, { database: database.value, prefix: prefix.value });
    const selection = { database: database.value ? Number(database.value) : undefined, prefix: prefix.value };
    const json = { key_uuid: tenant.id, at, only_missing: true, dry_run: dryRun.checked, ...selection };
    const restore = await client.json("admin/history/restore", { json, idempotencyKey });
    dialog.close();
    onBegin(restore);
  }
  const body = [
    h(
      "p",
      {},
      "Keys that existed at ",
      instant(past.at.time),
      " and are absent now come back, also those that were deleted on purpose. No other key changes, and the Cache stays.",
    ),
    field("Database", database, "Empty: all durable ones."),
    field("Prefix", prefix, "Empty: all keys."),
    h("label", { class: "check" }, dryRun, "Only a dry run"),
  ];
  const dialog = openDialog({ title: "Restore missing keys", body, action: { label: "Begin", run } });
}

/** @type {(client: Client, name: string) => Promise<boolean>} */
const isTaken = (client, name) =>
  client.json("admin/insight/entity", { json: { key_uuid: name } }).then(
    () => true,
    () => false, // The restore reports a failure of the cluster.
  );

/** @type {RestoreDialog} */
export function restoreAsNew(client, tenant, { past }, onBegin) {
  if (!past) return;
  const [idempotencyKey, at] = [newIdempotencyKey(), String(past.at.position)];
  const name = nameInput(tenant.isDeleted ? tenant.name : `${tenant.name}-restored`);
  let checkedName = "";
  async function run() {
    // Each name is checked once. After a lost response, it may belong to the tenant that this dialog has created.
    const as = name.value;
    const isNewName = as !== checkedName;
    checkedName = as;
    if (isNewName && (await isTaken(client, as)))
      throw new Error("A tenant with this name exists. Choose another name, or press Restore again to have two.");
    const restore = await client.json("admin/history/restore", {
      json: { key_uuid: tenant.id, at, as },
      idempotencyKey,
    });
    dialog.close();
    onBegin(restore);
    const remark = "The tenant has its data when the restore has ended, and is deleted if the restore fails.";
    showSecret(client, `API key of ${printable(as)}`, restore.new_key, remark);
  }
  const rest = tenant.isDeleted
    ? "The deleted tenant's secret and aliases stay invalid."
    : "This tenant stays as it is.";
  const body = [
    h(
      "p",
      {},
      "A new tenant gets the keys and limits as of ",
      instant(past.at.time),
      `, and a secret of its own. ${rest}`,
    ),
    field("Name", name),
  ];
  const dialog = openDialog({ title: "Restore as a new tenant", body, action: { label: "Restore", run } });
}

/** @param {Client} client */
export function findDeleted(client) {
  const input = nameInput();
  async function run() {
    const json = { key_uuid: input.value, since: "now" };
    /** @type {TenantHistory} */
    const { key_uuid: id, deleted_after: last } = await client.json("admin/history", { json }).catch((error) => {
      if (!hasCode(error, "api_key_not_found")) throw error;
      throw new Error("The history has no tenant with this name or ID. Enter the whole name.", { cause: error });
    });
    if (!last)
      throw new Error("This tenant exists. For a deleted one of the same name, enter its ID from the audit log.");
    location.hash = href("tenants", { id, view: "history", name: json.key_uuid === id ? "" : json.key_uuid });
  }
  const body = field("Name or ID", input, "A deleted tenant can be brought back while it is in the history's window.");
  openDialog({ title: "Find a deleted tenant", body, action: { label: "Show history", run } });
}
