import assert from "node:assert/strict";
import { test } from "node:test";
import { audit, button, field, MARKUP, see, setUp } from "./browser.js";
import { until } from "./cluster.js";

const world = setUp();
const table = (page, name) => page.getByRole("table", { name, exact: true });
const START_MS = Date.UTC(2024, 1, 29, 12);
const idAt = (second) => `${START_MS + 1000 * second}-0`;

/** Waits for the row that contains `text`, and returns the texts of its cells. */
async function cells(page, name, text) {
  const row = table(page, name).getByRole("row").filter({ hasText: text });
  await row.waitFor();
  return row.getByRole("cell").allInnerTexts();
}

/** A tenant whose stream `jobs` has the entry 1-1, and then one entry a second. */
async function tenantWithStream(length) {
  const tenant = await world.cluster.tenant("app");
  const redis = async (...command) => (await tenant.call("redis/0", command)).result;
  await until(
    "the feature level",
    async () => (await tenant.status("redis/0", ["XADD", "jobs", "1-1", "n", 0])) === 200,
  );
  const adds = Array.from({ length }, (_, i) => ["XADD", "jobs", idAt(i + 1), "n", i + 1]);
  await tenant.call("redis/0/pipeline", adds);
  return { tenant, redis };
}

async function open(t, key) {
  const page = await world.signIn(t, key);
  await page.getByRole("link", { name: "jobs" }).click();
  return page;
}

test("a stream is paged and searched from its newest entry, with the dates of its ids", async (t) => {
  const { tenant, redis } = await tenantWithStream(600);
  const page = await open(t, tenant.key);
  async function ends(shown) {
    await see(table(page, "Members"), shown);
    const ids = await table(page, "Members").locator("td:first-child .mono").allTextContents();
    return [ids[0], ids.at(-1)];
  }
  assert.deepEqual(await ends(idAt(600)), [idAt(600), idAt(576)]);
  assert.equal((await cells(page, "Members", idAt(600)))[0], `${idAt(600)}\n2024-02-29 12:10:00 UTC`);
  await button(page, "Next").click();
  const largest = "18446744073709551615-0";
  await redis("XADD", "jobs", largest, "n", "last");
  assert.deepEqual(await ends(idAt(575)), [idAt(575), idAt(551)]);
  await button(page, "Previous").click();
  assert.equal((await cells(page, "Members", largest))[0], largest);
  await field(page, "Go to id").fill(String(START_MS + 2500));
  assert.deepEqual(await ends("1-1"), [idAt(2), "1-1"]);
  assert.equal((await cells(page, "Members", "1-1"))[0], "1-1");
  await field(page, "Search members").fill("[5]5");
  assert.deepEqual(await ends(idAt(55)), [idAt(55), idAt(55)]);
});

test("a reader pages through groups, pending entries and consumers, whose names are text or binary", async (t) => {
  const { tenant, redis } = await tenantWithStream(40);
  const binary = { base64: "//4=" };
  const numbered = (prefix) => Array.from({ length: 23 }, (_, i) => `${prefix}${i}`);
  await tenant.call("redis/0/pipeline", [
    ...["", MARKUP, ...numbered("g"), binary].map((name) => ["XGROUP", "CREATE", "jobs", name, 0]),
    ...["", "a", ...numbered("c")].map((name) => ["XGROUP", "CREATECONSUMER", "jobs", binary, name]),
    ["XREADGROUP", "GROUP", binary, MARKUP, "COUNT", 26, "STREAMS", "jobs", ">"],
    ["XCLAIM", "jobs", binary, binary, 0, idAt(25), "RETRYCOUNT", 7],
  ]);
  const page = await open(t, (await tenant.call("alias/grant", { read: [""], write: [] })).alias);
  await button(page, "Groups").click();
  assert.deepEqual(await cells(page, "Groups", MARKUP), [MARKUP, "0", "0", "41", "0-0"]);
  await audit(page);
  await button(page, "(empty name)").click();
  await see(page, "No entries wait");
  await button(page, "All groups").click();
  await button(page, "Next").click();
  const last = `${idAt(25)}\n2024-02-29 12:00:25 UTC`;
  assert.deepEqual(await cells(page, "Groups", "//4="), ["//4= base64", "27", "26", "15", last]);

  await button(page, "//4= base64").press("Enter");
  assert.equal((await cells(page, "Pending entries", "1-1"))[1], MARKUP);
  await audit(page);
  await button(page, "Next").click();
  const [id, consumer, idle, deliveries] = await cells(page, "Pending entries", idAt(25));
  assert.deepEqual([id, consumer, deliveries], [last, "//4= base64", "7"]);
  assert.match(idle, /^\d+[sm]/);
  await button(page, "Consumers").click();
  assert.equal((await cells(page, "Consumers", MARKUP))[1], "25");
  await button(page, "Next").click();
  assert.equal((await cells(page, "Consumers", "//4="))[1], "1");

  await redis("XDEL", "jobs", idAt(30));
  await see(page.locator("dl > div", { hasText: "Lag" }), "Unknown");
  await redis("XGROUP", "DESTROY", "jobs", binary);
  await see(page, "This group has been deleted");
});
