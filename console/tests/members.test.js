import assert from "node:assert/strict";
import { test } from "node:test";
import { audit, button, confirm, field, MARKUP, see, setUp } from "./browser.js";
import { until } from "./cluster.js";

const world = setUp();
const members = (page) => page.getByRole("table", { name: "Members" });
const row = (page, text) => members(page).getByRole("row").filter({ hasText: text });

async function fill(page, texts) {
  for (const [label, text] of Object.entries(texts)) await field(page, label).fill(text);
}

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

test("a field shows its expiry, keeps it through an edit, and leaves the page with it", async (t) => {
  const { redis, page } = await open(t, ["HSETEX", "user", "EX", 7200, "FIELDS", 1, "token", "old"]);
  await redis("HSET", "user", "name", "Ada");
  await button(row(page, "Expires in"), "Edit").click();
  await field(page, "Value").fill("new");
  await confirm(page, "Save");
  await see(row(page, "new"), "Expires in");
  await redis("HPEXPIRE", "user", 300, "FIELDS", 1, "token");
  await see(page, "hash of 1");
  await row(page, "token").waitFor({ state: "detached" });
});

test("a list is shown page by page, and loses only the chosen one of equal elements", async (t) => {
  const elements = [...Array(25).fill("same"), "before", "same", "after"];
  const { redis, page } = await open(t, ["RPUSH", "jobs", ...elements]);
  await button(page, "Next").click();
  await button(row(page, "26same"), "Remove").click();
  await confirm(page, "Remove member");
  assert.deepEqual(await redis("LRANGE", "jobs", 0, -1), elements.toSpliced(26, 1));
});

test("a stream's entries are shown page by page, found, added and removed", async (t) => {
  const script = "for n = 1, 26 do redis.call('XADD', KEYS[1], n .. '-1', 'job', n, 'note', ARGV[1]) end";
  const { redis, page } = await open(t, ["EVAL", script, 1, "jobs", MARKUP]);
  await see(page, "stream of 26");
  await see(row(page, "26-1"), `note: ${MARKUP}`);
  await button(page, "Next").click();
  await see(row(page, /^1-1/), /^job: 1$/);
  await field(page, "Search members").fill("17");
  await row(page, "17-1").waitFor();
  assert.equal(await row(page, "job").count(), 1);
  await field(page, "Go to id").fill("26");
  await button(row(page, "26-1"), "Remove").click();
  await confirm(page, "Remove entry");
  await button(page, "Add entry").click();
  await button(page, "Add field").click();
  await fill(page, { Id: "5-1", "Field 1": "a", "Value 1": "1", "Field 2": "b" });
  await button(page, "Add").click();
  await see(page.getByRole("alert"), /^The ID .* smaller .*\.$/);
  await audit(page);
  await field(page, "Id").fill("27-1");
  await confirm(page, "Add");
  assert.deepEqual(await redis("XRANGE", "jobs", 26, "+"), [["27-1", ["a", "1", "b", ""]]]);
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

test("every type is created with its expiry, but never over another key", async (t) => {
  const { redis, page } = await open(t, ["HSET", "taken", "a", "1"]);
  for (const [type, texts] of Object.entries({
    hash: { Field: "f", Value: MARKUP },
    list: { Element: MARKUP },
    set: { Member: MARKUP },
    zset: { Member: MARKUP, Score: "-inf" },
    stream: { "Field 1": MARKUP },
  })) {
    await button(page, "New key").click();
    await field(page, "Type").selectOption(type);
    await field(page, "Expiry").selectOption(type === "set" ? "never" : "after");
    await fill(page, { Key: "taken", ...texts });
    await button(page, "Create").click();
    await see(page.getByRole("alert"), "A key with this name exists");
    await field(page, "Key").fill(type);
    await confirm(page, "Create");
    await page.getByRole("heading", { name: type, exact: true }).waitFor();
    await see(members(page), MARKUP);
    assert.deepEqual([await redis("TYPE", type), (await redis("TTL", type)) > 0], [type, type !== "set"]);
  }
  assert.deepEqual(await redis("HGETALL", "taken"), ["a", "1"]);
});

test("a sorted set is searched and opened at a rank, and a bad score gets a sentence", async (t) => {
  const { redis, page } = await open(t, [
    "ZADD",
    "top",
    ...Array.from({ length: 900 }, (_, i) => [i, `player${i}`]).flat(),
  ]);
  await field(page, "Search members").fill("er777");
  await row(page, "player777").waitFor();
  assert.equal(await row(page, "player").count(), 1);
  await field(page, "Go to rank").fill("last");
  await see(page.getByRole("alert"), "is a whole number");
  await field(page, "Go to rank").fill("-1");
  await row(page, "899player899").waitFor();
  await audit(page);
  await button(members(page), "Edit").click();
  for (const [score, sentence] of [
    ["many", "The score must be a number"],
    ["1e999", /^Value is not a valid float\.$/],
  ]) {
    await field(page, "Score").fill(score);
    await button(page, "Save").click();
    await see(page.getByRole("alert"), sentence);
  }
  await field(page, "Score").fill("1e3");
  await confirm(page, "Save");
  assert.equal(await redis("ZSCORE", "top", "player899"), "1000");
});

test("a long list is searched in steps, and opened at an index", async (t) => {
  const { page } = await open(t, ["RPUSH", "jobs", ...Array.from({ length: 10_100 }, (_, i) => `job${i}`)]);
  await field(page, "Search members").fill("j*10050");
  await see(page, "Nothing found so far");
  await button(page, "Next").click();
  await row(page, "10050job10050").waitFor();
  await field(page, "Go to index").fill("700");
  await row(page, "700job700").waitFor();
});

/** @typedef {(route: import("playwright-core").Route) => Promise<void>} Fault */
/** @type {Fault} */
const loseResponse = (route) => route.fetch().then(() => route.abort());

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
