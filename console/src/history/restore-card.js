// Shows one restore or dry run: its progress, then its result, and what can be done next.
/** @import { Child } from "../ui/dom.js" */
import { div, h, span } from "../ui/dom.js";
import { bytes, count, plural, printable, utc, words } from "../ui/format.js";
import { href } from "../ui/route.js";
import { button, meter, notice } from "../ui/widgets.js";

/** @typedef {Record<"cancel" | "asNew" | "undo", () => void> & Record<"inPlace" | "missing", false | (() => void)>} Actions */

const TITLES = {
  dry_run: "Dry run",
  copy: "Restore as a new tenant",
  in_place: "Restore in place",
  only_missing: "Restore of missing keys",
  only_missing_dry_run: "Dry run for missing keys",
};

/** @type {Partial<Record<Restore["stage"], string>>} The stages that are not final. */
const DOING = {
  waiting: "Waiting for its turn",
  reading: "Reading the archive",
  copying: "Copying the keys",
  switching: "Switching to the restored data",
  switched: "Switched. Archiving the state before the restore",
};

/** @param {string} time */
export const instant = (time) => h("strong", { class: "number" }, utc(time));

/** @param {Restore} restore */
export const hasEnded = ({ stage }) => !DOING[stage];

/** @type {(restore: Restore, actions: Actions | false) => HTMLElement} */
export function restoreCard(restore, actions) {
  const [title, obstacle] = [TITLES[restore.kind], restore.difference?.obstacle];
  const buttons = actions && nextSteps(restore, actions);
  return h(
    "section",
    { class: "card padded stack", "data-id": restore.id, "aria-label": title },
    div("page-head", h("h2", {}, title), span("hint", `Began ${utc(restore.began)}`)),
    hasEnded(restore) ? outcome(restore) : progress(restore),
    restore.stage === "done" && restore.difference && difference(restore.difference, restore.kind),
    obstacle && notice("warning", `A restore in place would be refused: ${obstacle}`),
    div("actions slot", buttons),
  );
}

/** @type {(restore: Restore, actions: Actions) => Child} */
function nextSteps({ kind, stage }, { cancel, asNew, inPlace, missing, undo }) {
  if (["waiting", "reading", "copying"].includes(stage)) return button("Cancel", cancel);
  if (stage !== "done" || kind === "copy" || kind === "only_missing") return false;
  if (kind === "in_place") return button("Undo", undo);
  if (kind === "only_missing_dry_run") return missing && button("Restore missing keys", missing, { kind: "primary" });
  return [
    inPlace && button("Restore in place", inPlace, { kind: "primary" }),
    missing && button("Restore missing keys", missing),
    button("Restore as a new tenant", asNew, { kind: inPlace ? undefined : "primary" }),
  ];
}

/** @param {Restore} restore */
function progress({ kind, stage, percent }) {
  const doing = kind.endsWith("dry_run") && stage === "copying" ? "Comparing with the present" : DOING[stage];
  const share = (stage === "reading" || stage === "copying") && span("number", `${percent} %`);
  return h("div", { role: "status" }, div("axis", span("", `${doing}…`), share), meter(percent, 100));
}

/** @param {Restore} restore */
function outcome({ kind, stage, past, failure, new_key_uuid: newId, difference: found, is_resumed: isResumed }) {
  const returned = kind === "only_missing" ? (found?.returning.count ?? 0) : 0;
  let unchanged = kind === "copy" ? "Nothing was changed, and the new tenant is deleted." : "Nothing was changed.";
  if (returned > 0) unchanged = `${plural(returned, "key")} came back. The same restore goes on from there.`;
  if (stage === "cancelled") return notice("warning", `It was cancelled. ${unchanged}`);
  if (stage === "failed" || !past) return notice("error", h("p", {}, `It has failed: ${failure}`), unchanged);
  const state = [h("strong", {}, plural(past.keys, "key")), ` (${bytes(past.bytes)})`];
  const moment = [instant(past.at.time), ` (position ${past.at.position})`];
  const expired =
    past.expired_keys > 0 && ` Left out: ${plural(past.expired_keys, "key that has", "keys that have")} expired since.`;
  if (kind === "only_missing" || kind === "only_missing_dry_run") {
    const result = returned > 0 ? "The missing keys are back, as of " : "No key came back, as of ";
    const done = kind === "only_missing" ? result : "Nothing is changed yet. As of ";
    const resumed = isResumed && " This restore has run before, and brings no key back twice.";
    return h("p", { role: "status" }, done, moment, ".", resumed);
  }
  if (kind === "dry_run") {
    const text = h("p", {}, "As of ", moment, ", the tenant had ", state, ".", expired);
    return h(
      "div",
      { role: "status" },
      text,
      h("p", { class: "muted" }, "Nothing is changed yet. A restore in place would do this:"),
    );
  }
  const link = newId && h("p", {}, h("a", { href: href("tenants", { id: newId }) }, "Open the new tenant"));
  return notice("ok", "Restored ", state, ", as of ", moment, ".", expired, link);
}

/** @type {(difference: NonNullable<Restore["difference"]>, kind: Restore["kind"]) => HTMLElement} */
function difference({ returning, changing, going }, kind) {
  /** @type {(predicate: string, keys: DifferingKeys, tone: string) => HTMLElement} */
  function column(predicate, { count: total, first }, tone) {
    const names = first.map(({ database, key }) =>
      h("li", {}, span("mono", printable(key)), database > 0 && span("hint", ` database ${database}`)),
    );
    if (first.length > 0 && total > first.length)
      names.push(h("li", { class: "hint" }, `and ${count(total - first.length)} more`));
    return h(
      "div",
      { class: `value inset ${total > 0 ? tone : ""}`, role: "group", "aria-label": words(predicate) },
      h("p", {}, span("figure", count(total)), ` ${total === 1 ? "key" : "keys"} ${predicate}`),
      names.length > 0 && h("ul", {}, names),
    );
  }
  const back = column(kind === "only_missing" ? "came back" : "would come back", returning, "ok");
  if (kind !== "dry_run") return div("difference", back, column("with other content, left alone", changing, "warning"));
  return div("difference", back, column("would change", changing, "warning"), column("would go", going, "error"));
}
