import assert from "node:assert/strict";
import { test } from "node:test";
import { audit, button, confirm, field, link, MARKUP, see, setUp, signInUrl } from "./browser.js";
import { startCluster, until } from "./cluster.js";

const world = setUp(1, {}, ["--history", "1d"]);
const GO_BACK = "Go back to just before";
const row = (page, name) => page.getByRole("row", { name });
const card = (page, name) => page.getByRole("region", { name, exact: true });
const valuesOf = async (tenant, ...keys) => (await tenant.call("redis/0", ["MGET", ...keys])).result;
const secret = (page) =>
  page
    .getByRole("dialog")
    .getByText(/^insi_/)
    .textContent();

async function tenantWith(name, ...keysAndValues) {
  await until(
    "the first backup",
    async () => (await world.cluster.root.call("admin/cluster/status")).history?.windows[0],
  );
  const tenant = await world.cluster.tenant(name);
  await tenant.call("redis/0", ["MSET", ...keysAndValues]);
  return tenant;
}

async function openHistory(t, { id }, key = world.cluster.root.key) {
  const page = await world.signIn(t, key);
  await page.evaluate((hash) => (location.hash = hash), `#/tenants?id=${id}&view=history`);
  await see(page, "The history holds");
  return page;
}

async function dryRun(page, moment) {
  await field(page, "Moment").fill(moment);
  await field(page, "Moment").press("Enter");
}

const position = async () =>
  String((await world.cluster.root.call("admin/cluster/status")).history.windows[0].to.position);

/** Changes the responses of a route, for states that a small and healthy cluster is not in, or not for long. */
const rewrite = (page, path, change) =>
  page.route(`**/${path}`, async (route) => {
    const response = await route.fetch().catch(() => {}); // The test may end meanwhile.
    const json = await response?.json().catch(() => {});
    if (json) await route.fulfill({ json: change(json) });
  });

test("an admin finds a flush, tries the way back, restores in place, and undoes that", async (t) => {
  const shop = await tenantWith("shop", "cart", "full", "motd", "before", MARKUP, "kept");
  await shop.fill(12, (i) => ({ key: `order/${i}`, value: "paid" }));
  await shop.call("redis/0", ["FLUSHDB"]);
  await shop.call("redis/0", ["MSET", "motd", "after", "late", "new"]);
  await shop.call("cache", { key: "page", value: "stale" });
  const page = await world.signIn(t, world.cluster.root.key);
  for (const name of ["Tenants", "shop", "History"]) await link(page, name).click();
  await see(row(page, "Flush of database 0"), /\d:\d\d:\d\d UTC/);
  await page.getByRole("img", { name: /at most [1-9]\d* a minute/ }).waitFor();
  await button(page, "Last day").click();
  await page.getByRole("img", { name: /at most [1-9]\d* in 15m/ }).waitFor();

  await button(row(page, "Flush"), GO_BACK).press("Enter");
  for (const text of ["14 keys would come back", MARKUP, "and 4 more"]) await see(field(page, "Would come back"), text);
  await see(field(page, "Would change"), "motd");
  await see(field(page, "Would go"), "late");
  assert.deepEqual(await valuesOf(shop, "cart", "motd", "late"), [null, "after", "new"]);
  await audit(page);

  await page.keyboard.press("Tab"); // The focus has followed the dry run.
  await page.keyboard.press("Enter");
  await see(page.getByRole("dialog"), "Its Cache is emptied. Its secrets, rights and limits stay");
  await audit(page);
  await confirm(page, "Restore");
  await see(card(page, "Restore in place"), "Restored 15 keys");
  assert.deepEqual(await valuesOf(shop, "cart", "motd", "late"), ["full", "before", null]);
  assert.deepEqual((await shop.call("redis/1", ["DBSIZE"])).result, 0);

  await page.reload();
  await field(page, "API key").fill(world.cluster.root.key);
  await page.keyboard.press("Enter");
  await button(page, "Undo").click();
  await confirm(page, "Undo restore");
  await see(card(page, "Restore in place"), "Restored 2 keys");
  assert.deepEqual(await valuesOf(shop, "cart", "motd", "late"), [null, "after", "new"]);
});

test("an admin brings back the missing keys of a prefix, and the newer ones stay", async (t) => {
  const blog = await tenantWith("blog", "post/1", "old", "post/2", "old", "draft", "old");
  await blog.call("redis/0", ["FLUSHDB"]);
  await blog.call("redis/0", ["SET", "post/2", "new"]);
  const page = await openHistory(t, blog);
  await button(row(page, "Flush"), GO_BACK).click();
  await button(page, "Restore missing keys").click();
  await see(page.getByRole("dialog"), "deleted on purpose");
  await field(page, "Prefix").fill("post/");
  await audit(page);
  await button(page.getByRole("dialog"), "Begin").click();
  await see(field(page, "Came back"), "post/1");
  await see(field(page, "With other content, left alone"), "post/2");
  assert.deepEqual(await valuesOf(blog, "post/1", "post/2", "draft"), ["old", "new", null]);
});

test("a typed moment is refused outside the window, and otherwise restored once as a new tenant", async (t) => {
  const source = await tenantWith(MARKUP, "motd", "before");
  const page = await openHistory(t, source);
  await dryRun(page, "yesterday");
  await see(page.getByRole("alert"), "The moment must be a time such as");
  await dryRun(page, "3d ago");
  await see(page.getByRole("alert"), /outside the history. The nearest is .*, position \d+/);
  await dryRun(page, "now");
  await button(page, "Restore as a new tenant").click();
  await source.set("motd", "after"); // The restore keeps to the moment of its dry run.
  await field(page, "Name").fill(MARKUP);
  await button(page, "Restore").click();
  await see(page, "A tenant with this name exists");
  await audit(page);

  await page.route("**/history/restore", (route) => route.fetch().then(() => route.abort()), { times: 1 });
  await field(page, "Name").fill("staging");
  await confirm(page, "Restore");
  const key = await secret(page);
  await confirm(page, "Done");
  await link(page, "Open the new tenant").click();
  await page.getByRole("heading", { name: "staging" }).waitFor();
  await world.cluster.root.call("admin/insight/entity", { key_uuid: "staging" }); // An ambiguous name would fail.
  assert.deepEqual(await valuesOf(world.cluster.nodes[0].as(key), "motd"), ["before"]);
  assert.deepEqual(await valuesOf(source, "motd"), ["after"]);
});

test("a deleted tenant is found by its name, and comes back under it", async (t) => {
  await tenantWith("alive", "motd", "here");
  const { id } = await tenantWith("gone", "motd", "saved");
  await world.cluster.root.call("admin/api/delete", { key_uuid: id });
  const page = await world.signIn(t, world.cluster.root.key);
  await link(page, "Tenants").click();
  await button(page, "Restore a deleted tenant").click();
  for (const [name, answer] of Object.entries({
    nobody: "has no tenant with",
    alive: "This tenant exists",
    gone: "History of gone",
  })) {
    await field(page, "Name or ID").fill(name);
    await button(page, "Show history").click();
    await see(page, answer);
  }
  await button(row(page, "Tenant deleted"), GO_BACK).click();
  await see(page, "1 key would come back");
  assert.equal(await button(page, "Restore in place").count(), 0);
  await button(page, "Restore as a new tenant").click();
  assert.equal(await field(page, "Name").inputValue(), "gone");
  await confirm(page, "Restore");
  const key = await secret(page);
  await confirm(page, "Done");
  await see(page, "Restored 1 key");
  assert.deepEqual(await valuesOf(world.cluster.nodes[0].as(key), "motd"), ["saved"]);
  await audit(page);
});

test("a restore that fails gives its reason", async (t) => {
  const tenant = await tenantWith("cramped", "big", "x".repeat(2000));
  const moment = await position();
  await tenant.call("redis/0", ["DEL", "big"]);
  await world.cluster.root.call("admin/limits/set", { key_uuid: tenant.id, limits: { bytes_on_disk: 1024 } });
  const page = await openHistory(t, tenant);
  await dryRun(page, moment);
  await button(page, "Restore in place").click();
  await confirm(page, "Restore");
  await see(page.getByRole("alert"), /It has failed: .*quota/);
  assert.equal(await button(page, "Undo").count(), 0);
});

test("a job shows its stage, and offers Cancel until it switches", async (t) => {
  const tenant = await tenantWith("slow", "motd", "here");
  const page = await openHistory(t, tenant);
  await dryRun(page, "now");
  await button(page, "Restore in place").waitFor();
  let state = { kind: "in_place", stage: "reading", percent: 40, difference: undefined };
  await rewrite(page, "history/restores", ({ restores }) => ({ restores: [{ ...restores[0], ...state }] }));
  for (const name of ["slow", "History"]) await link(page, name).click();
  await see(card(page, "Restore in place"), /Reading the archive…40 %/);
  await audit(page);
  await button(page, "Cancel").click();
  await see(page.getByRole("alert"), "can no longer be cancelled"); // The real job has ended.
  state = { ...state, stage: "switching" };
  await see(page, "Switching to the restored data");
  assert.equal(await button(page, "Cancel").count(), 0);
  state = { ...state, stage: "cancelled" };
  await see(page, "It was cancelled. Nothing was changed.");
});

test("gaps are shown, many events are paged, and there is no way back to before an arrival", async (t) => {
  const page = await openHistory(t, await tenantWith("busy", "motd", "here"));
  const point = (minute) => ({
    position: 100 * minute,
    time: new Date(Date.UTC(2026, 2, 1, 14, minute)).toISOString(),
  });
  const event = (kind, minute) => ({ kind, time: point(minute).time, position_before: 100 * minute - 1, keys: 1200 });
  await rewrite(page, "admin/history", (history) => ({
    ...history,
    windows: [
      { from: point(1), to: point(20) },
      { from: point(25), to: point(50) },
    ],
    events: [event("arrival", 1), ...Array.from({ length: 10 }, (_, i) => event("delete", 30 + i))],
    events_omitted: 3,
  }));
  await button(page, "Whole window").click();
  for (const text of ["Gap of 5m", "2026-03-01 14:25:00 UTC", "1,200 keys deleted", "3 more"]) await see(page, text);
  await button(page, "Next").click();
  await see(row(page, "Moved to this cluster"), "The moment before is not in the history");
  await audit(page);
});

test("an observer sees the history and a dry run's counts, but no key names and no actions", async (t) => {
  const { root } = world.cluster;
  const tenant = await tenantWith("watched", "confidential", "x");
  const at = await position();
  await tenant.call("redis/0", ["FLUSHDB"]);
  await root.call("admin/history/restore", { key_uuid: tenant.id, at, dry_run: true });
  const { key } = await root.call("admin/operators/create", { name: "onlooker", role: "observer" });
  const page = await openHistory(t, tenant, key);
  await see(page, "1 key would come back");
  await see(page, "Flush of database 0");
  const main = page.getByRole("main");
  assert.deepEqual(await main.getByRole("button").allTextContents(), ["Last hour", "Last day", "Whole window"]);
  assert.doesNotMatch(await main.textContent(), /confidential|Moment/);
  await link(page, "Tenants").click();
  await link(page, "watched").waitFor();
  assert.equal(await button(page, "Restore a deleted tenant").count(), 0);
  await link(page, "Cluster").click();
  await see(page, /Restorable.*UTC to .*UTC.*Kept for1dLag/);
  await audit(page);
});

test("without a history, the tenant and the cluster say how to turn it on", async (t) => {
  const plain = await startCluster();
  t.after(() => plain.stop());
  await plain.tenant("shop");
  const page = await world.open(t, signInUrl(plain.nodes[0], plain.root.key));
  for (const names of [["Tenants", "shop", "History"], ["Cluster"]]) {
    for (const name of names) await link(page, name).click();
    await page.getByRole("heading", { level: 1, name: names.at(-1) }).waitFor();
    for (const text of ["keeps no history", "insid dev --history 1d", 'history = "7d"']) await see(page, text);
    await audit(page);
  }
});
