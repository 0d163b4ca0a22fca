// The dialogs that create a tenant, and change or end its API key.
//
// A dialog that issues a secret keeps one idempotency key while it is open. If a response is lost and the user tries again,
// the server returns the same secret and does not rotate twice.
/** @import { Client } from "../session/client.js" */
import { showSecret } from "../connect/tenant-secret.js";
import { hasCode, newIdempotencyKey } from "../session/client.js";
import { FOR_REDIS } from "../session/databases.js";
import { openDialog } from "../ui/dialog.js";
import { h } from "../ui/dom.js";
import { field, quantityField, select } from "../ui/fields.js";
import { BYTE_UNITS, bytes, date, plural, printable } from "../ui/format.js";
import { href } from "../ui/route.js";
import { toast } from "../ui/widgets.js";

/** @typedef {(client: Client, entity: Entity, onChange: () => void) => void} TenantDialog */

/** Revoking sets an expiry in the past. A fixed date does not depend on the browser's clock, and can be recognized. */
const REVOKED_AT = "2000-01-01T00:00:00Z";

/** @type {Record<string, string>} */
export const WHEN_FULL = { refuse: "Refuse writes", evict: "Evict old keys" };

/** @param {Entity} entity */
export const isExpired = ({ expires_at: at }) => at !== null && Date.parse(at) <= Date.now();

/** @param {Entity} entity */
export const isRevoked = ({ expires_at: at, suspension }) =>
  suspension !== undefined || (at !== null && Date.parse(at) === Date.parse(REVOKED_AT));

/** @type {(client: Client, path: string, json: object) => Promise<Response>} */
const change = (client, path, json) => client.send(`admin/${path}`, { json, idempotencyKey: newIdempotencyKey() });

/** @type {(client: Client, id: string, limits: object) => Promise<Response>} */
const setLimits = (client, id, limits) => change(client, "limits/set", { key_uuid: id, limits });

/** @param {Entity} entity */
const nameOf = (entity) => h("strong", {}, printable(entity.key_name));

/** @param {string | null} initial */
function expiryField(initial) {
  const input = h("input", { type: "datetime-local", max: "9999-12-31T00:00" });
  if (initial)
    input.valueAsNumber = Math.floor(Date.parse(initial) / 60_000 - new Date(initial).getTimezoneOffset()) * 60_000;
  return {
    element: field("Expiry", input, "In your local time. Leave it empty for a key that never expires."),
    value: () => (input.value ? new Date(input.value).toISOString() : null),
  };
}

/** @type {(client: Client, isTaken: (name: string) => boolean, onChange: () => void) => void} */
export function createTenant(client, isTaken, onChange) {
  const idempotencyKey = newIdempotencyKey();
  const name = h("input", { required: true, spellcheck: "false", autocapitalize: "off" });
  const expiry = expiryField(null);
  const purpose = select({ "": "The Value Store and the Cache", redis: "An application that was written for Redis" });
  let checkedName = "";
  async function run() {
    // Each name is checked once. After a lost response, the list may hold the tenant that this dialog has created.
    const isNewName = name.value !== checkedName;
    checkedName = name.value;
    if (isNewName && isTaken(name.value))
      throw new Error("A tenant with this name exists. Choose another name, or press Create again to have two.");
    const json = { key_name: name.value, expires_at: expiry.value() ?? undefined };
    const { key, key_uuid: id } = await client.json("admin/api/create", { json, idempotencyKey });
    if (purpose.value) await setLimits(client, id, FOR_REDIS).finally(onChange);
    dialog.close();
    onChange();
    const limits = purpose.value ? "16 durable databases, and the default quotas" : "the default limits";
    const remark = `The tenant starts with ${limits}. Open it to change them.`;
    showSecret(client, `API key of ${printable(name.value)}`, key, remark);
  }
  const body = [
    field("Name", name, "Usually the application that will use the key."),
    field(
      "Used for",
      purpose,
      "For Redis, it gets 16 durable databases, values of 16 MiB, and 5 seconds of patience in a failover. Otherwise it has two databases.",
    ),
    expiry.element,
  ];
  const dialog = openDialog({ title: "New tenant", body, action: { label: "Create", run } });
}

/** @type {TenantDialog} */
export function editLimits(client, entity, onChange) {
  const { usage } = entity.usage;
  const unset = { connections: 0, patience_ms: 0, max_value_size: 0, databases: 2, cache_databases: [1] };
  const before = { ...unset, scripts: true, cluster: false, ...entity.usage.max_limits };
  const disk = quantityField(
    "Value Store quota",
    BYTE_UNITS,
    before.bytes_on_disk ?? 0,
    `${bytes(usage.bytes_on_disk)} in use`,
  );
  const memory = quantityField(
    "Cache quota",
    BYTE_UNITS,
    before.bytes_in_memory ?? 0,
    `${bytes(usage.bytes_in_memory)} in use`,
  );
  const rate = h("input", { type: "number", min: 0, required: true, value: before.rate_per_second_data_limit });
  const connections = h("input", { type: "number", min: 0, max: 1e9, value: before.connections || "" });
  const patience = h("input", { type: "number", min: 0, max: 30_000, value: before.patience_ms || "" });
  const databases = h("input", { type: "number", min: 1, max: 16, required: true, value: before.databases });
  const inCache = h("input", { pattern: String.raw`[\d, ]*`, value: before.cache_databases.join(", ") });
  const valueHint = "Up to 16 MiB. With 0, only the node's max_value_size applies.";
  const valueSize = quantityField("Largest value", BYTE_UNITS, before.max_value_size, valueHint);
  const whenFull = select(WHEN_FULL, before.cache_when_full);
  const scripts = select({ true: "Allowed", false: "Turned off" }, String(before.scripts));
  const cluster = select({ false: "Standalone", true: "Redis Cluster" }, String(before.cluster));
  async function run() {
    const after = {
      bytes_on_disk: disk.value(),
      bytes_in_memory: memory.value(),
      rate_per_second_data_limit: rate.valueAsNumber,
      connections: Number(connections.value),
      patience_ms: Number(patience.value),
      cache_when_full: whenFull.value,
      max_value_size: valueSize.value(),
      databases: databases.valueAsNumber,
      cache_databases: (inCache.value.match(/\d+/g) ?? []).map(Number),
      scripts: scripts.value === "true",
      cluster: cluster.value === "true",
    };
    // Unchanged limits are left out, so that another operator's change to them survives.
    const changed = Object.entries(after).filter(
      ([name, value]) => String(value) !== String(Reflect.get(before, name)),
    );
    if (changed.length === 0) return;
    if (changed.some(([, value]) => typeof value === "number" && !Number.isSafeInteger(value)))
      throw new Error("A limit is too large. Enter a quota below 8,192 TiB, and a rate limit of at most 15 digits.");
    await setLimits(client, entity.key_uuid, Object.fromEntries(changed)).finally(onChange);
    toast("Limits saved");
  }
  const body = [
    disk.element,
    memory.element,
    field("Rate limit", rate, "Requests per second, for the whole cluster. 0 refuses every data request."),
    field("Connection limit", connections, "Open connections on each node. Leave it empty for no limit."),
    field("Patience", patience, "Milliseconds that a Redis command waits through a failover. Leave it empty for none."),
    field(
      "Databases",
      databases,
      "For Redis clients. One that has ignored a refused SELECT may have its data in database 0.",
    ),
    field(
      "Databases in the Cache",
      inCache,
      "Their numbers. They are volatile. Only an empty one can change its store.",
    ),
    valueSize.element,
    field("Lua scripts", scripts, "Turn them off for a tenant that you do not trust. Many job libraries need them."),
    field("Redis mode", cluster, "Cluster clients need Redis Cluster. They are shown one shard with all slots."),
    field(
      "When the Cache is full",
      whenFull,
      "With eviction, the next write deletes keys until the Cache fits its quota.",
    ),
  ];
  openDialog({ title: `Limits of ${printable(entity.key_name)}`, body, action: { label: "Save", run } });
}

/** @type {TenantDialog} */
export function rotateKey(client, entity, onChange) {
  const idempotencyKey = newIdempotencyKey();
  const periods = { 0: "Now", 3600000: "In 1 hour", 86400000: "In 1 day", 604800000: "In 7 days" };
  const grace = entity.suspension ? select({ 0: "Now" }, "0") : select(periods, "3600000");
  const aliases = h("input", { type: "checkbox" });
  async function run() {
    const json = { key_uuid: entity.key_uuid, grace_ms: Number(grace.value), delete_aliases: aliases.checked };
    const { key, former_expires_at: end } = await client.json("admin/api/rotate", { json, idempotencyKey });
    dialog.close();
    onChange();
    showSecret(
      client,
      `New API key of ${printable(entity.key_name)}`,
      key,
      end ? `The old key works until ${date(end)}.` : "The old key no longer works.",
    );
  }
  const body = [
    h(
      "p",
      {},
      nameOf(entity),
      " gets a new secret, and keeps its data and limits. A secret from before an earlier rotation stops working now.",
    ),
    field("The old key stops working", grace, "Stopping it now also deletes the aliases that the tenant has made."),
    h("label", { class: "check" }, aliases, "Delete all aliases too."),
  ];
  const dialog = openDialog({ title: "Rotate this API key?", body, action: { label: "Rotate key", run } });
}

/** @type {TenantDialog} */
export function changeExpiry(client, entity, onChange) {
  const wasExpired = isExpired(entity);
  const own = entity.suspension ? entity.suspension.own_expires_at : entity.expires_at;
  const expiry = expiryField(isExpired({ ...entity, expires_at: own }) ? null : own);
  async function run() {
    await change(client, "api/expiry", { key_uuid: entity.key_uuid, expires_at: expiry.value() });
    onChange();
    toast(wasExpired ? "API key reinstated" : "Expiry saved");
  }
  const warning =
    wasExpired &&
    h(
      "p",
      {},
      "The secret and aliases of ",
      nameOf(entity),
      " will work again. If they have leaked, rotate the key first.",
    );
  const action = { label: wasExpired ? "Reinstate key" : "Save", run };
  openDialog({
    title: wasExpired ? "Reinstate this API key?" : "Change the expiry",
    body: [warning, expiry.element],
    action,
  });
}

/** @type {TenantDialog} */
export function revokeKey(client, entity, onChange) {
  async function run() {
    await change(client, "api/expiry", { key_uuid: entity.key_uuid, expires_at: REVOKED_AT });
    onChange();
    toast("API key revoked");
  }
  const body = h(
    "p",
    {},
    "The API key of ",
    nameOf(entity),
    " and its aliases stop working at once. The data is kept, and you can reinstate the key.",
  );
  openDialog({ title: "Revoke this API key?", body, action: { label: "Revoke key", destroys: true, run } });
}

/** @type {TenantDialog} */
export function deleteTenant(client, entity) {
  const confirmation = h("input", { required: true, autocomplete: "off", spellcheck: "false", autocapitalize: "off" });
  async function run() {
    if (confirmation.value.trim() !== printable(entity.key_name).trim())
      throw new Error("The name differs. Type it exactly as it is shown above.");
    await change(client, "api/delete", { key_uuid: entity.key_uuid }).catch((error) => {
      if (!hasCode(error, "api_key_not_found")) throw error; // A retry finds the key already deleted.
    });
    location.hash = href("tenants");
    toast("Tenant deleted");
  }
  const { usage } = entity.usage;
  const losses = `its API key, ${plural(entity.aliases.length, "alias", "aliases")} and ${bytes(usage.bytes_on_disk + usage.bytes_in_memory)} of data`;
  const body = [
    h("p", {}, nameOf(entity), ` will be deleted with ${losses}. Only a history or a backup can bring the data back.`),
    field("Type the tenant's name to confirm", confirmation),
  ];
  openDialog({ title: "Delete this tenant?", body, action: { label: "Delete tenant", destroys: true, run } });
}
