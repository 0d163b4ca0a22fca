// The tables of the Activity screen.
/** @import { Child } from "../ui/dom.js" */
import { CACHE, VALUE_STORE } from "../session/databases.js";
import { div, h, span } from "../ui/dom.js";
import { count, duration, moment, plural, printable, timeSpent, words } from "../ui/format.js";
import { href } from "../ui/route.js";
import { sorting } from "../ui/sorting.js";
import { button, empty, meter } from "../ui/widgets.js";

/**
 * @typedef {object} Context
 * @property {boolean} namesTenants Whether the rows belong to several tenants.
 * @property {number} rowsMax
 * @property {ReturnType<typeof slowOrder>} order That of the slow log.
 * @property {false | ((target: Connection | ConnectionGroup) => void)} close
 */
/** @typedef {(activity: Activity, context: Context) => Child} View */
/** @typedef {keyof typeof VIEW_NAMES} ViewId */

export const VIEW_NAMES = {
  slow: "Slow log",
  commands: "Commands",
  keys: "Busiest keys",
  refusals: "Refusals",
  connections: "Connections",
};

/** @type {Record<string, string>} */
const WAITS_FOR = {
  request: "The next request",
  reply: "A running command",
  read: "The client to read",
  exec: "EXEC",
  element: "An element to pop",
  message: "A message",
  relay: "The other cluster",
};

/**
 * Each row has its cells by the titles of their columns. A column whose cells are `false` is left out.
 * @type {(caption: string, rows: Record<string, Child>[], options: {rowsMax?: number, header?: (title: string) => HTMLElement}) => HTMLElement}
 */
function table(caption, rows, { rowsMax, header }) {
  const [first] = rows;
  if (!first) return empty("activity", "Nothing to show", caption);
  const titles = Object.keys(first).filter((title) => first[title] !== false);
  const body = rows.map((row) => h("tr", {}, ...titles.map((title) => h("td", { "data-title": title }, row[title]))));
  return h(
    "table",
    { class: "rows stacked" },
    h("caption", { class: "muted" }, caption, rows.length === rowsMax && ` These are the first ${rowsMax}.`),
    h(
      "thead",
      {},
      h(
        "tr",
        {},
        titles.map((title) => header?.(title) ?? h("th", {}, title)),
      ),
    ),
    h("tbody", {}, body),
  );
}

/** @type {(owner: Owner, context: Context) => Child} */
const tenant = ({ key_name: name, key_uuid: id }, { namesTenants }) =>
  namesTenants && h("a", { href: href("activity", { id }) }, printable(name));

/** @type {(name: string, address: string) => HTMLElement} */
const client = (name, address) => div("", printable(name), div(name && "hint", address));

/** @param {string} name A Redis command, such as `client|list`, or a route. */
const command = (name) =>
  h("strong", { class: "mono" }, printable(name.includes("/") ? name : name.toUpperCase().replace("|", " ")));

/** @param {LoggedRequest} logged */
function request({ command: name, arguments: args }) {
  const quoted = args?.map((argument) => (/^\S+$/.test(argument) ? argument : `"${argument}"`));
  const rest = quoted ? span("mono", quoted.map(printable).join(" ")) : span("hint", "arguments hidden");
  return div("", command(name), " ", rest);
}

/** @type {import("../ui/sorting.js").SortColumn<SlowRequest>[]} */
const SLOW_COLUMNS = [
  { title: "Request", text: (entry) => [entry.command, ...(entry.arguments ?? [])].join(" ") },
  { title: "Tenant", text: ({ sender }) => sender.key_name },
  { title: "Client", text: ({ sender }) => `${sender.name} ${sender.address}`.trim() },
  { title: "Ended", rank: (entry) => entry.at_unix_ms },
  { title: "Total", rank: (entry) => entry.total_us },
  { title: "Waiting", rank: (entry) => entry.waiting_us },
  { title: "Running", rank: (entry) => entry.running_us },
  { title: "Commit", rank: (entry) => entry.commit_us },
];

/** @type {(namesTenants: boolean, onSort: () => void) => import("../ui/sorting.js").Sorting<SlowRequest>} */
export function slowOrder(namesTenants, onSort) {
  const columns = SLOW_COLUMNS.filter(({ title }) => namesTenants || title !== "Tenant");
  return sorting(columns, "Ended", onSort);
}

/** @type {View} */
function slow({ slow: entries, slow_threshold_us: thresholdUs }, context) {
  const rows = context.order.sorted(entries).map((entry) => {
    const part = (/** @type {number} */ us) => div("share", timeSpent(us), meter(us, entry.total_us || 1));
    const batch = entry.batch_size > 1 && div("hint", `The longest of ${count(entry.batch_size)} pipelined commands`);
    const causes = Object.entries(entry.waits_us ?? {}).map(([cause, us]) =>
      div("hint", `${cause.replaceAll("_", " ")}: ${timeSpent(us)}`),
    );
    return {
      Request: [request(entry), batch],
      Tenant: tenant(entry.sender, context),
      Client: client(entry.sender.name, entry.sender.address),
      Ended: moment(entry.at_unix_ms),
      Total: h("strong", { class: "number" }, timeSpent(entry.total_us)),
      Waiting: [part(entry.waiting_us), ...causes],
      Running: part(entry.running_us),
      Commit: part(entry.commit_us),
    };
  });
  // The server sends the newest entries, whatever their order here.
  const subject = rows.length === context.rowsMax ? `The newest ${rows.length} requests` : "Requests";
  const caption = `${subject} that took ${timeSpent(thresholdUs)} or more.`;
  return table(caption, rows, { header: context.order.header });
}

/** @type {View} */
function commands({ commands: all, errors }, context) {
  const rows = all.map((stats) => ({
    Command: command(stats.command),
    Calls: count(stats.calls),
    Errors: span(stats.errors > 0 ? "alarming" : "muted", count(stats.errors)),
    "Mean latency": timeSpent(stats.total_us / (stats.calls || 1)),
    "Running time": div("share", timeSpent(stats.running_us), meter(stats.running_us, all[0]?.running_us || 1)),
  }));
  const codes = Object.entries(errors).map(([code, n]) => ({ Code: span("mono", printable(code)), Errors: count(n) }));
  return [
    table("Commands and routes since the nodes started, longest running time first.", rows, context),
    codes.length > 0 && table("Errors by their code.", codes, context),
  ];
}

/** @type {View} */
function keys({ busiest_keys: all }, context) {
  const rows = all.map((busy) => ({
    Key: busy.key === null ? span("muted", "Hidden: you may not read this key") : span("mono", printable(busy.key)),
    Tenant: tenant(busy, context),
    Store: (busy.store === "cache" ? CACHE : VALUE_STORE).name,
    Requests: div("share", `≈ ${count(busy.requests)}`, meter(busy.requests, all[0]?.requests || 1)),
  }));
  return table("The most used keys of this minute and the one before, estimated from a sample.", rows, context);
}

/** @type {View} */
function refusals(activity, context) {
  const rows = activity.refusals.map((refusal) => ({
    Request: [request(refusal), div("hint", printable(refusal.message ?? ""))],
    Tenant: tenant(refusal.sender, context),
    Client: client(refusal.sender.name, refusal.sender.address),
    Last: moment(refusal.at_unix_ms),
    Reason: span("alarming", words(refusal.reason)),
    Count: count(refusal.count),
  }));
  return table("The last refused request of each command and error, newest first.", rows, context);
}

/** @type {View} */
function connections(activity, context) {
  const { close } = context;
  const groups = activity.connection_groups.map((group) => ({
    Client: client(group.name, group.host),
    Tenant: tenant(group, context),
    Library: printable(group.library) || "–",
    Connections: h("strong", {}, count(group.connections)),
    "Idle for 10 s": count(group.idle),
    Action: close && button("Close all", () => close(group)),
  }));
  const rows = activity.connections.map((open) => ({
    Connection: client(open.sender.name, `${open.sender.address} · ${open.protocol.toUpperCase()} · ID ${open.id}`),
    Tenant: tenant(open.sender, context),
    Library: printable(`${open.library} ${open.library_version}`.trim()) || "–",
    "Last command": [command(open.command), div("hint", `${duration(1000 * open.idle_s)} ago`)],
    "Waits for": WAITS_FOR[open.waits_for] ?? words(open.waits_for),
    Age: duration(1000 * open.age_s),
    Action: close && button("Close", () => close(open)),
  }));
  return [
    table("Connections to the public listener and the Redis port, by client.", groups, context),
    rows.length > 0 && table(`${plural(activity.connection_count, "open connection")}, oldest first.`, rows, context),
  ];
}

/** @type {Record<ViewId, View>} */
export const VIEWS = { slow, commands, keys, refusals, connections };
