// Follows the restores of one tenant. They are jobs of the cluster, so a reload or another operator finds them too.
/** @import { Subject } from "./restore-dialogs.js" */
/** @import { Session } from "../session/session.js" */
import { newIdempotencyKey } from "../session/client.js";
import { mayAdminister } from "../session/session.js";
import { div, h, render } from "../ui/dom.js";
import { keepFresh } from "../ui/tasks.js";
import { failure } from "../ui/widgets.js";
import { hasEnded, restoreCard } from "./restore-card.js";
import { restoreAsNew, restoreInPlace, restoreMissing, undoRestore } from "./restore-dialogs.js";

const IDLE_REFRESH_MS = 5000;
const HOUR_MS = 3_600_000;
/** For how long after its start a job that has ended is shown. The counts of a dry run are soon out of date. */
const SHOWN_MS = {
  dry_run: HOUR_MS,
  only_missing_dry_run: HOUR_MS,
  copy: 24 * HOUR_MS,
  in_place: 24 * HOUR_MS,
  only_missing: 24 * HOUR_MS,
};

/**
 * @param {Session} session
 * @param {Subject} tenant Its page keeps it up to date, and then calls `draw`.
 * @param {AbortSignal} signal
 */
export function restoreJobs(session, tenant, signal) {
  const { client } = session;
  const [errors, refusal, cards] = [div("slot"), div("slot"), div("stack slot")];
  const element = h("div", { class: "stack restores", tabindex: -1 }, errors, refusal, cards);
  /** @type {Restore[]} Newest first. */
  let restores = [];
  let [changeCount, isBeginning] = [0, false];

  async function load() {
    const asked = changeCount;
    /** @type {{restores: Restore[]}} */
    const list = await client.json("admin/history/restores", { signal });
    if (asked !== changeCount) return 0; // The list may be older than the change.
    restores = list.restores;
    draw();
    return restores.some((restore) => restore.key_uuid === tenant.id && !hasEnded(restore)) ? 0 : IDLE_REFRESH_MS;
  }

  /** @param {Restore} restore It has just begun, or was cancelled. */
  function show(restore) {
    changeCount++;
    const others = restores.filter((other) => other.id !== restore.id);
    restores = [{ ...restore, new_key: undefined }, ...others];
    render(refusal);
    draw();
    element.focus({ preventScroll: true });
    element.scrollIntoView({ block: "nearest" });
    refresh();
  }

  /** @param {string} at */
  async function dryRun(at) {
    if (isBeginning) return;
    isBeginning = true;
    const options = { json: { key_uuid: tenant.id, at, dry_run: true }, idempotencyKey: newIdempotencyKey() };
    show(await client.json("admin/history/restore", options).finally(() => (isBeginning = false)));
  }

  /** @param {Restore} restore */
  function cancel({ id }) {
    client
      .json("admin/history/cancel", { json: { id }, isOnce: true })
      .then(show, (error) => render(refusal, failure(error)));
  }

  /** @param {Restore} restore */
  function card(restore) {
    const open = (/** @type {typeof undoRestore} */ dialog) => () => dialog(client, tenant, restore, show);
    const actions = mayAdminister(session) && {
      cancel: () => cancel(restore),
      asNew: open(restoreAsNew),
      inPlace: !tenant.isDeleted && open(restoreInPlace),
      missing: !tenant.isDeleted && open(restoreMissing),
      undo: open(undoRestore),
    };
    return restoreCard(restore, actions);
  }

  /** @type {Set<number>} A job stays on the page if it ends while it is watched, however long it took. */
  const watched = new Set();
  function draw() {
    const own = restores.filter((restore) => restore.key_uuid === tenant.id);
    for (const restore of own) if (!hasEnded(restore)) watched.add(restore.id);
    /** @type {(restore: Restore, index: number) => boolean} */
    function isShown(restore, index) {
      const { id, kind, stage, began } = restore;
      if (tenant.isDeleted && kind === "in_place") return false; // Its success would read as if the tenant were back.
      if (index === 0) return watched.has(id) || Date.now() - Date.parse(began) < SHOWN_MS[kind];
      // A copy can run beside a newer job, which must not hide its failure.
      return !hasEnded(restore) || (watched.has(id) && kind === "copy" && stage === "failed");
    }
    render(cards, own.filter(isShown).map(card));
  }

  const refresh = keepFresh(signal, errors, load);
  return { element, dryRun, draw };
}
