// The Cluster screen: what needs attention, then the leaders and the last backup, then each node, then the history.
/** @import { Child } from "../ui/dom.js" */
/** @import { Session } from "../session/session.js" */
import { turnOnAdvice, windowList } from "../history/history-windows.js";
import { div, h, render, span } from "../ui/dom.js";
import { bytes, day, duration, plural, timeSpent, words } from "../ui/format.js";
import { keepFresh } from "../ui/tasks.js";
import { badge, facts, loading, meter, notice, pageHead, panel, tile } from "../ui/widgets.js";

const REFRESH_MS = 3000;

/** @type {(session: Session, signal: AbortSignal) => import("../main.js").Screen} */
export function clusterScreen({ client }, signal) {
  const [errors, content] = [div("slot"), div("stack cluster", loading())];
  keepFresh(signal, errors, async () => {
    /** @type {ClusterStatus} */
    const status = await client.json("admin/cluster/status", { signal }).catch((error) => {
      render(content); // An old "all is well" must not stay on the screen.
      throw error;
    });
    const nodes = status.nodes.toSorted((a, b) => a.address.localeCompare(b.address, "en", { numeric: true }));
    render(
      content,
      attention(status),
      div("tiles", summary(status)),
      div(
        "nodes",
        nodes.map((node) => nodeCard(status, node)),
      ),
      historyPanel(status),
    );
    return REFRESH_MS;
  });
  return { element: div("stack", pageHead("Cluster", `As the node at ${location.host} sees it`), errors, content) };
}

/**
 * A single node has no peer address.
 * @param {ClusterNode} [node]
 */
const titleOf = (node) => node && (node.address || location.host);

/** @param {ClusterStatus} status */
function attention(status) {
  const items = status.attention.map(({ level, name, message, consequence, remedy }) =>
    notice(level, message, div("", `${consequence} ${remedy} `, span("mono", `(${name})`))),
  );
  return h(
    "section",
    { class: "attention", "aria-label": "Needs attention" },
    items.length > 0 ? items : notice("ok", "Nothing needs attention."),
  );
}

/** @param {ClusterStatus} status */
function summary({
  nodes,
  leader,
  cache_leader: cacheLeader,
  cache_generation: generation,
  last_backup: backup,
  backup_every_ms: everyMs,
}) {
  const reachable = nodes.filter((node) => node.reachable).length;
  const name = (/** @type {string | null | undefined} */ id) =>
    id ? (titleOf(nodes.find(({ node }) => node === id)) ?? id) : span("alarming", "None");
  const schedule = everyMs === null ? "No schedule is set" : `Scheduled every ${duration(everyMs)}`;
  return [
    tile(
      "Nodes",
      [String(reachable), " ", span("hint", `of ${nodes.length}`)],
      div("hint", reachable === nodes.length ? "All responding" : `${nodes.length - reachable} not responding`),
    ),
    tile("Value Store leader", name(leader), div("hint mono", leader)),
    tile("Cache leader", name(cacheLeader), div("hint", `Generation ${generation}`)),
    tile(
      "Last backup",
      backup ? `${duration(backup.age_ms)} ago` : "None",
      div("hint", backup && `${bytes(backup.bytes)} · `, schedule),
    ),
  ];
}

/** @param {ClusterStatus} status */
function historyPanel({ history }) {
  if (!history) return panel("History", h("p", { class: "muted" }, "This cluster keeps no history. ", turnOnAdvice()));
  const lag = history.lag_ms > 0 ? `${timeSpent(1000 * history.lag_ms)} not archived` : "None";
  return panel(
    "History",
    facts([
      ["Restorable", windowList(history.windows)],
      ["Kept for", duration(history.window_ms)],
      ["Lag", lag],
    ]),
  );
}

/** @type {(member: Member | null | undefined, isReachable: boolean) => Child} */
function membership(member, isReachable) {
  if (!member) return span("muted", "Not a member");
  if (member.role === "leader") return badge("Leader", isReachable ? "accent" : undefined);
  const role = badge(words(member.role));
  if (member.lag) return [span("hint", `${plural(member.lag, "entry", "entries")} behind`), " ", role];
  return [span("hint", isReachable && member.lag === 0 ? "no lag" : "lag unknown"), " ", role];
}

/** @type {(health?: Health) => [string, Child][]} */
function memory(health) {
  if (!health?.memory) return [];
  const { used, limits } = health.memory;
  /** @type {(size?: number, limit?: number) => string} */
  const share = (size = 0, limit = 0) => (limit ? `${bytes(size)} of ${bytes(limit)}` : bytes(size));
  const total = Object.values(used).reduce((sum, size) => sum + size, 0);
  return [
    ["Memory", share(total, limits.budget)],
    ["Cached data", share(used.cache, limits.cache)],
    ["Disk buffers", share((used.blocks ?? 0) + (used.dirty_rows ?? 0))],
    ["Requests", share(used.requests)],
    ["Largest value", limits.value ? bytes(limits.value) : "–"],
  ];
}

/** @type {(health?: Health) => [string, Child][]} */
function volume(health) {
  if (!health?.volume) return [];
  const uses = Object.entries(health.volume.used).filter(([, size]) => size > 0);
  uses.sort(([, one], [, other]) => other - one);
  return [["Disk in use", uses.map(([use, size]) => div("", span("hint", `${words(use)} `), bytes(size)))]];
}

/** @param {Health} [health] */
function disk(health) {
  const [free, size] = [health?.disk_free_bytes, health?.disk_size_bytes];
  if (free === undefined || !size) return "–";
  return [
    bytes(free),
    " ",
    span("hint", `· ${Math.floor(100 - (100 * free) / size)} % used`),
    meter(size - free, size),
  ];
}

/** @param {Health} [health] */
function certificates(health) {
  if (!health) return "–";
  if (health.certificates.length === 0) return span("muted", "No TLS");
  return health.certificates.map(({ listener, expires_at: end }) => {
    const hasEnded = Date.parse(end) <= Date.now();
    return div(
      hasEnded ? "alarming" : "",
      span("hint", `${words(listener)}, ${hasEnded ? "ended" : "until"} `),
      day(end),
    );
  });
}

/** @type {(status: ClusterStatus, node: ClusterNode) => HTMLElement} */
function nodeCard(status, node) {
  const health = status.health.find((item) => item.node === node.node);
  const state = !node.reachable
    ? badge("Not responding", "error")
    : health?.is_ready
      ? badge("Ready", "ok")
      : badge("Not ready", "warning");
  const title = titleOf(node);
  const id = [span("mono", node.node), node.node === status.node && " · serves this console"];
  return h(
    "section",
    { class: "card padded stack node", "data-id": node.node, "aria-label": `Node ${title}` },
    div("detail-head", div("", h("h2", {}, title), h("p", { class: "hint" }, id)), state),
    facts([
      ["Value Store", membership(node.values, node.reachable)],
      ["Cache", membership(node.cache, node.reachable)],
      ["Free disk", disk(health)],
      ...volume(health),
      ...memory(health),
      [
        "Version",
        [status.outdated_nodes.includes(node.node) && badge("Outdated", "warning"), " ", node.version ?? "–"],
      ],
      ["Certificates", certificates(health)],
    ]),
  );
}
