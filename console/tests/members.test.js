import assert from "node:assert/strict";
import { test } from "node:test";
import { audit, button, confirm, field, MARKUP, see, setUp } from "./browser.js";
import { until } from "./cluster.js";

const world = setUp();
const members = (page) => page.getByRole("table", { name: "Members" });
const row = (page, text) => members(page).getByRole("row").filter({ hasText: text });

/** Signs in as a new tenant, and opens the key that `words` create. */
async function open(t, words) {
  const tenant = await world.cluster.tenant("app");
  const redis = async (...command) => (await tenant.call("redis/0", command)).result;
  await until("the feature level", async () => (await tenant.status("redis/0", words)) === 200);
  await redis("SET", { base64: "//4=" }, "binary key");
  const page = await world.signIn(t, tenant.key);
  await page.getByRole("table").getByRole("link").click();
  await members(page).waitFor();
  return { redis, page };
}

test("a hash's fields are text, and an edit does not overwrite somebody else's change", async (t) => {
  const { redis, page } = await open(t, ["HSET", "user", MARKUP, "markup", "name", "Ada"]);
  await see(page, "hash of 2");
  await see(page, "//4=");
  await see(members(page), MARKUP);
  await audit(page);
  await button(row(page, "Ada"), "Edit").click();
  await field(page, "Value").fill("Grace");
  await redis("HSET", "user", "name", "Edith");
  await button(page, "Save").click();
  await see(page.getByRole("dialog"), "Somebody else changed this member");
  await button(page, "Cancel").click();
  await button(row(page, "Edith"), "Edit").click();
  await field(page, "Value").fill("Grace");
  await confirm(page, "Save");
  await button(row(page, "markup"), "Remove").click();
  await confirm(page, "Remove member");
  assert.deepEqual(await redis("HGETALL", "user"), ["name", "Grace"]);
});

test("a list is shown page by page, and loses only the chosen one of equal elements", async (t) => {
  const elements = [...Array(25).fill("same"), "before", "same", "after"];
  const { redis, page } = await open(t, ["RPUSH", "jobs", ...elements]);
  await button(page, "Next").click();
  await button(row(page, "26same"), "Remove").click();
  await confirm(page, "Remove member");
  assert.deepEqual(await redis("LRANGE", "jobs", 0, -1), elements.toSpliced(26, 1));
});

test("a stream's entries are shown page by page, and cannot be edited", async (t) => {
  const fill = "for n = 1, 26 do redis.call('XADD', KEYS[1], n .. '-1', 'job', n, 'note', ARGV[1]) end";
  const { redis, page } = await open(t, ["EVAL", fill, 1, "jobs", MARKUP]);
  await see(page, "stream of 26");
  await see(row(page, "25-1"), `note: ${MARKUP}`);
  await button(page, "Next").click();
  await see(row(page, "26-1"), "job: 26");
  const counted = [row(page, "job"), button(page, "Add member"), members(page).getByRole("button")];
  assert.deepEqual(await Promise.all(counted.map((it) => it.count())), [1, 0, 0]);
  await redis("XTRIM", "jobs", "MAXLEN", 0);
  await see(page, "stream of 0");
});

test("members are added to sets and sorted sets, but never over an existing one", async (t) => {
  const { redis, page } = await open(t, ["ZADD", "top", 1.5, "ada"]);
  await button(page, "Add member").click();
  await field(page, "Member").fill("ada");
  await field(page, "Score").fill("7");
  await button(page, "Add").click();
  await see(page.getByRole("dialog"), "It exists already");
  await field(page, "Member").fill("grace");
  await confirm(page, "Add");
  await button(row(page, "ada"), "Remove").click();
  await confirm(page, "Remove member");
  assert.deepEqual(await redis("ZRANGE", "top", 0, -1, "WITHSCORES"), ["grace", "7"]);
  await redis("SADD", "other", "first", "second");
  await redis("RENAME", "other", "top");
  await button(row(page, "first"), "Remove").click();
  await confirm(page, "Remove member");
  assert.deepEqual(await redis("SMEMBERS", "top"), ["second"]);
});

/** @typedef {(route: import("playwright-core").Route) => Promise<void>} Fault */
/** @type {Fault} */
const loseResponse = (route) => route.fetch().then(() => route.abort());
/** @type {Fault} */
const refuseKey = (route) => route.fulfill({ status: 400, json: { code: "invalid_parameter", detail: "Refused" } });

/**
 * Adds an element to a list of one, while the first attempts meet `faults`. `keys` gets each attempt's idempotency key.
 * @param {import("node:test").TestContext} t
 * @param {Fault[]} faults
 */
async function push(t, faults) {
  const { redis, page } = await open(t, ["RPUSH", "jobs", "first"]);
  const keys = [];
  await page.route("**/redis/0", (route) => {
    if (route.request().postDataJSON()[0] !== "RPUSH") return route.continue();
    const fault = faults[keys.length];
    keys.push(route.request().headers()["idempotency-key"]);
    return fault ? fault(route) : route.continue();
  });
  await button(page, "Add member").click();
  await field(page, "Element").fill("second");
  await button(page, "Add").click();
  return { redis, page, keys };
}

test("an element whose response is lost is added once", async (t) => {
  const { redis, page, keys } = await push(t, [loseResponse]);
  await page.getByRole("dialog").waitFor({ state: "detached" });
  assert.deepEqual([keys, await redis("LLEN", "jobs")], [[keys[0], keys[0]], 2]);
});

test("a cluster that refuses the idempotency key gets the command without it", async (t) => {
  const { redis, page, keys } = await push(t, [refuseKey]);
  await page.getByRole("dialog").waitFor({ state: "detached" });
  assert.deepEqual([keys.map(Boolean), await redis("LLEN", "jobs")], [[true, false], 2]);
});

test("a command that may have been executed is never sent without the idempotency key", async (t) => {
  for (const faults of [
    [loseResponse, refuseKey],
    [refuseKey, loseResponse],
  ]) {
    const { page, keys } = await push(t, faults);
    await see(page.getByRole("dialog"), "may or may not have been made");
    assert.equal(keys.length, 2);
  }
});
