// The page of one tenant. It answers "why is this tenant slow, or refused?", and offers the changes that help.
/** @import { Child } from "../ui/dom.js" */
/** @import { Session } from "../session/session.js" */
import { connectPanel } from "../connect/tenant-connect.js";
import { hasCode } from "../session/client.js";
import { describeDatabases } from "../session/databases.js";
import { mayAdminister } from "../session/session.js";
import { div, h, render, span } from "../ui/dom.js";
import { bytes, count, date, latency, optional, plural, printable, timeSpent, words } from "../ui/format.js";
import { icon } from "../ui/icons.js";
import { href } from "../ui/route.js";
import { keepFresh } from "../ui/tasks.js";
import { rateChart } from "../ui/traffic.js";
import { reasons, usageTiles } from "../ui/usage.js";
import { badge, button, empty, facts, loading, notice, pageHead, panel } from "../ui/widgets.js";
import {
  changeExpiry,
  deleteTenant,
  editLimits,
  isExpired,
  isRevoked,
  revokeKey,
  rotateKey,
  WHEN_FULL,
} from "./tenant-dialogs.js";

const REFRESH_MS = 5000;

/** @type {Record<string, string>} */
const ADVICE = {
  rate_limited: "The tenant exceeded its rate limit. Raise the limit, or slow the client down.",
  quota_exceeded: "A write did not fit the quota. Raise the quota, or delete keys.",
  forbidden: "The rights of the API key or alias do not cover the request, or its scripts are turned off.",
  key_expired: "A client still uses an API key that has expired or was revoked.",
  too_large: "A key, value or response exceeded its maximum size.",
  invalid: "The request was malformed. The client's error message names the cause.",
  overloaded: "A node had too many requests in flight.",
  node_full: "A node ran out of disk space or memory. See the Cluster screen.",
  unavailable: "The cluster had no leader or no quorum. See the Cluster screen.",
};

const MOVES = {
  leaving: "This tenant is being copied to another cluster, and is still served here.",
  frozen: "A move has paused this tenant. If the pause lasts, run “insic keys move” again.",
  moved: "This tenant has moved to another cluster. This is its old copy, and changes here do not reach the tenant.",
  arriving: "This tenant is being copied from another cluster, and is not served here yet.",
};

/**
 * The badges of a tenant that is not simply active.
 * @param {Entity} entity
 */
export function statusBadge(entity) {
  const expiry = isExpired(entity) && badge(isRevoked(entity) ? "Revoked" : "Expired", "error");
  return entity.move_state ? span("", badge(words(entity.move_state), "warning"), " ", expiry) : expiry;
}

/** @param {string} id */
const historyLink = (id) =>
  h("a", { class: "button", href: href("tenants", { id, view: "history" }) }, icon("history"), "History");

/** @type {(session: Session, id: string, signal: AbortSignal) => HTMLElement} */
export function tenantPage(session, id, signal) {
  const { client } = session;
  const [errors, content] = [div("slot"), div("stack", loading())];
  const connect = Object.assign(connectPanel(client, signal), { hidden: true });
  const refresh = keepFresh(signal, errors, async () => {
    try {
      /** @type {{entity: Entity}} */
      const { entity } = await client.json("admin/insight/entity", { json: { key_uuid: id }, signal });
      /** @type {TenantStats} */
      const stats = await client.json("admin/insight/stats", { query: { key_uuid: entity.key_uuid }, signal });
      render(content, describe(session, entity, stats, refresh));
      // The snippets name this cluster, which is the wrong one for such a tenant.
      connect.hidden = entity.move_state === "moved" || entity.move_state === "arriving";
    } catch (error) {
      if (!hasCode(error, "api_key_not_found")) throw error;
      const gone = empty("search", "This tenant does not exist", "It may have been deleted.", historyLink(id));
      render(content, pageHead("Tenant", id), div("card", gone));
      connect.hidden = true;
    }
    return REFRESH_MS;
  });
  const back = h("a", { class: "back", href: href("tenants") }, icon("back"), "All tenants");
  return div("stack", back, errors, content, connect);
}

/** @type {(session: Session, entity: Entity, stats: TenantStats, refresh: () => void) => Child} */
function describe(session, entity, stats, refresh) {
  const [traffic] = stats.tenants;
  /** @type {(label: string, dialog: typeof editLimits, kind?: "danger") => HTMLElement | false} */
  const action = (label, dialog, kind) =>
    mayAdminister(session) && button(label, () => dialog(session.client, entity, refresh), { kind });
  const limits = entity.usage.max_limits;
  /** @param {"disk" | "memory"} what */
  const following = (what) => ([what, "both"].includes(limits.auto_quotas ?? "") ? `, follows the ${what}` : "");
  const limitsPanel = panel(
    "Limits",
    facts([
      ["Value Store quota", bytes(limits.bytes_on_disk ?? 0) + following("disk")],
      ["Cache quota", bytes(limits.bytes_in_memory ?? 0) + following("memory")],
      ["Rate limit", `${count(limits.rate_per_second_data_limit ?? 0)} per second`],
      ["Connection limit", limits.connections ? `${count(limits.connections)} per node` : "None"],
      ["Patience", limits.patience_ms ? `${count(limits.patience_ms)} ms` : "None"],
      ["Lua scripts", limits.scripts === false ? "Turned off" : "Allowed"],
      ["Redis mode", limits.cluster ? "Redis Cluster" : "Standalone"],
      ["Databases", describeDatabases(limits)],
      ["Largest value", limits.max_value_size ? bytes(limits.max_value_size) : "The node's limit"],
      ["When the Cache is full", WHEN_FULL[limits.cache_when_full ?? "refuse"]],
    ]),
    div("actions slot", action("Edit limits", editLimits)),
  );
  const keyPanel = panel(
    "API key",
    facts([
      ["Status", statusBadge(entity) || badge("Active", "ok")],
      ["Aliases", count(entity.aliases.length)],
      ["Expiry", isRevoked(entity) ? "–" : entity.expires_at ? date(entity.expires_at) : "Never"],
    ]),
    div(
      "actions slot",
      isExpired(entity)
        ? [entity.suspension && action("Rotate", rotateKey), action("Reinstate", changeExpiry)]
        : [action("Rotate", rotateKey), action("Change expiry", changeExpiry), action("Revoke", revokeKey, "danger")],
      action("Delete", deleteTenant, "danger"),
    ),
  );
  const activity = h("a", { class: "button", href: href("activity", { id: entity.key_uuid }) }, "Show activity");
  return [
    pageHead(printable(entity.key_name), span("mono", entity.key_uuid), historyLink(entity.key_uuid), activity),
    entity.move_state && notice("warning", MOVES[entity.move_state], entity.move_state === "moved" && relay(stats)),
    div("tiles", usageTiles(entity.usage, traffic)),
    div(
      "panes",
      div("stack", refusalsPanel(traffic?.total), trafficPanel(traffic), resourcesPanel(traffic)),
      div("stack", limitsPanel, keyPanel),
    ),
  ];
}

/** @param {TenantStats} stats */
function relay({ tenants, nodes, nodes_answered: answered }) {
  const relayed = tenants[0]?.relayed_connections ?? 0;
  return h(
    "p",
    {},
    h("strong", {}, `${plural(relayed, "Redis connection is", "Redis connections are")} relayed to that cluster.`),
    answered < nodes && ` Only ${answered} of ${nodes} nodes answered, so there may be more.`,
    " Point all applications there before you delete this copy.",
  );
}

/** @param {Traffic} [traffic] */
function trafficPanel(traffic) {
  const title = "Requests by the minute";
  if (!traffic?.total.requests)
    return panel(title, h("p", { class: "muted" }, "This tenant sent no data requests in the last hour."));
  const { total, minutes = [] } = traffic;
  const reads = total.hits + total.misses;
  return panel(
    title,
    rateChart(minutes),
    facts([
      ["Median latency", latency(total.latency_p50_us)],
      ["p99 latency", latency(total.latency_p99_us)],
      ["Hit rate", reads > 0 ? `${Math.floor((100 * total.hits) / reads)} %` : "–"],
      ["Evictions", count(total.evictions)],
      ["Received", bytes(total.bytes_in)],
      ["Sent", bytes(total.bytes_out)],
    ]),
  );
}

/** @param {Traffic} [traffic] */
function resourcesPanel(traffic) {
  return panel(
    "Resources on all nodes",
    facts([
      ["Processor time, last hour", optional(timeSpent, traffic?.total.processor_us)],
      ["Waiting time, last hour", optional(timeSpent, traffic?.total.waiting_us)],
      ["Memory held", optional(bytes, traffic?.memory_bytes)],
      ["Open connections", optional(count, traffic?.connections)],
    ]),
  );
}

/** @param {Counts} [total] */
function refusalsPanel(total) {
  const items = reasons(total).map(([reason, number]) =>
    h(
      "li",
      {},
      div("", h("strong", {}, words(reason)), h("p", { class: "hint" }, ADVICE[reason])),
      span("number alarming", count(number)),
    ),
  );
  const none = h("p", { class: "muted" }, "No request was refused in the last hour.");
  return panel("Refusals by reason", items.length > 0 ? h("ul", { class: "reasons" }, items) : none);
}
