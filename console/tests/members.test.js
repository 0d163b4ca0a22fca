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
