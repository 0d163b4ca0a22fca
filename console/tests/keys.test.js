import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { audit, button, confirm, field, link, MARKUP, see, setUp } from "./browser.js";

const world = setUp();
const names = (page) => page.getByRole("table").getByRole("link").allTextContents();
const shownValue = (page) => page.getByRole("region", { name: "Selected key" }).getByLabel("Stored value");

/** Signs in as a new tenant that has one key, and opens that key. */
async function openKey(t, key, fields, limits) {
  const tenant = await world.cluster.tenant("app", limits);
  await tenant.call("vs", { key, ...fields });
  const page = await world.signIn(t, tenant.key);
  await page.getByRole("table").getByRole("link").click();
  await shownValue(page).waitFor();
  return { tenant, page };
}

test("many keys are browsed by folder, page and prefix, and the largest are found", async (t) => {
  const tenant = await world.cluster.tenant("shop");
  await tenant.fill(2500, (i) => ({
    key: `users/eu/${String(i).padStart(4, "0")}`,
    value: "x".repeat(i === 2222 ? 4096 : 8),
  }));
  await tenant.set("users/count", "2500");
  await tenant.set("version", "1");
  await tenant.call("cache", { key: "session", value: "cached" });
  const page = await world.signIn(t, tenant.key);
  await link(page, "version").waitFor();
  assert.deepEqual(await names(page), ["users/", "version"]);
  await see(page, "of 1 GiB");
  await link(page, "users/").click();
  await link(page, "eu/").click();
  await link(page, "0049").waitFor();
  await button(page, "Next").click();
  await link(page, "0099").waitFor();
  assert.equal((await names(page))[0], "0050");
  await button(page, "Previous").click();
  await link(page, "0000").waitFor();
  await field(page, "Prefix or pattern").fill("users/eu/249");
  await see(page, "10 keys");
  await link(page, "users/").click();
  await link(page, "count").waitFor();

  await button(page, "Largest keys").click();
  await see(page, "2,501 keys with");
  await audit(page);
  await page.getByRole("dialog").getByRole("link").first().click();
  await page.getByRole("heading", { name: "users/eu/2222" }).waitFor();
  await link(page, "Cache").click();
  await link(page, "session").click();
  await see(shownValue(page), "cached");
});

test("an edit keeps the time to live, and does not overwrite somebody else's change", async (t) => {
  const { tenant, page } = await openKey(t, "motd", { value: "first", ttl_ms: 86_400_000 });
  await button(page, "Edit").click();
  await field(page, "Value").fill("mine");
  await tenant.set("motd", "theirs", { keep_ttl: true });
  await see(shownValue(page), "theirs");
  await button(page, "Save").dblclick();
  await see(page.getByRole("dialog"), "Somebody else changed this key");
  await see(page.getByRole("dialog"), "theirs");
  assert.equal((await tenant.get("motd")).value, "theirs");
  await audit(page);
  await confirm(page, "Overwrite their value");
  const saved = await tenant.get("motd");
  assert.equal(saved.value, "mine");
  assert.ok(saved.ttl_ms > 0);
});

test("a delete asks first, and spares a key that has changed since", async (t) => {
  const { tenant, page } = await openKey(t, "draft", { value: "one" });
  await button(page, "Delete").click();
  await tenant.set("draft", "two");
  await button(page, "Delete key").click();
  await see(page.getByRole("alert"), "it was not deleted");
  await confirm(page, "Cancel");
  await see(shownValue(page), "two");
  await button(page, "Delete").click();
  await confirm(page, "Delete key");
  await see(page, "The Value Store is empty");
  assert.equal(await tenant.get("draft"), null);
});

test("a new key replaces no other, and a refusal is shown in the dialog", async (t) => {
  const { tenant, page } = await openKey(t, "taken", { value: "kept" }, { bytes_on_disk: 100 });
  await button(page, "New key").click();
  await field(page, "Key").fill("taken");
  await button(page, "Create").click();
  await see(page.getByRole("alert"), "A key with this name exists");
  await field(page, "Key").fill("notes/a b+c");
  await field(page, "Value").fill("x".repeat(200));
  await button(page, "Create").click();
  await see(page.getByRole("alert"), "Disk usage limit exceeded");
  await page.keyboard.press("Escape");
  await see(page, "Your changes are not saved");
  await field(page, "Value").fill("small");
  await field(page, "Expiry").selectOption("after");
  await confirm(page, "Create");
  await see(shownValue(page), "small");
  assert.ok((await tenant.get("notes/a b+c")).ttl_ms > 0);
  assert.equal((await tenant.get("taken")).value, "kept");
});

test("changes appear as they happen, and the keyboard keeps its place", async (t) => {
  const tenant = await world.cluster.tenant("live");
  await tenant.fill(2, (i) => ({ key: `k${i + 1}`, value: `value ${i + 1}` }));
  const page = await world.signIn(t, tenant.key);
  await page.getByText("Live", { exact: true }).waitFor();
  await link(page, "k1").press("ArrowDown");
  await tenant.set("k0", "new");
  await link(page, "k0").waitFor();
  await page.keyboard.press("Enter");
  await see(shownValue(page), "value 2");
  await page.keyboard.press("Escape");
  await see(page, "No key selected");
  await page.keyboard.press("ArrowUp");
  await page.keyboard.press("Enter");
  await see(shownValue(page), "value 1");
  await tenant.call("vs", { key: "k1" }, "DELETE");
  await see(page, "This key does not exist");
  await link(page, "k1").waitFor({ state: "detached" });

  await tenant.fill(6000, (i) => ({ key: `flood/${i}`, value: "" }));
  await tenant.set("k1", "after the flood");
  await see(shownValue(page), "after the flood");
});

test("markup stays text, and the copied curl command is safe and has no secret", async (t) => {
  const key = `${MARKUP}'; echo $(echo unquoted) "{a,b}" [1-2] #%`;
  const value = `</pre><script>alert(1)</script>${MARKUP}`;
  const { tenant, page } = await openKey(t, key, { value });
  assert.deepEqual(await names(page), [key]);
  assert.equal(await shownValue(page).textContent(), value);
  await audit(page);
  await button(page, "Copy as curl").click();
  await see(page, "Copied");
  const command = await page.evaluate(() => navigator.clipboard.readText());
  assert.ok(!command.includes(tenant.key));
  const env = { PATH: process.env.PATH, INSIDB_API_KEY: tenant.key };
  assert.equal(execFileSync("sh", ["-c", command], { env, encoding: "utf8", stdio: "pipe" }), value);
});

test("JSON is formatted without changing a number, and an edit keeps line endings", async (t) => {
  const value = '{"id":12345678901234567890,\r\n"tags":["a,\\"b",{}]}';
  const { tenant, page } = await openKey(t, "doc", { value });
  assert.equal(
    await shownValue(page).textContent(),
    '{\n  "id": 12345678901234567890,\n  "tags": [\n    "a,\\"b",\n    {}\n  ]\n}',
  );
  await audit(page);
  await button(page, "Raw").click();
  assert.equal(await shownValue(page).textContent(), value);
  await button(page, "Edit").click();
  await field(page, "Value").fill("[1,\n2]");
  await confirm(page, "Save");
  assert.equal((await tenant.get("doc")).value, "[1,\r\n2]");
});

test("bytes are downloaded and uploaded unchanged", async (t) => {
  const [before, after] = [Buffer.from([0, 255, 128, 10]), Buffer.from([254, 13, 0])];
  const { tenant, page } = await openKey(t, "blob", { value_base64: before.toString("base64") });
  await see(shownValue(page), "00 ff 80 0a");
  const [download] = await Promise.all([page.waitForEvent("download"), button(page, "Download").click()]);
  assert.deepEqual(readFileSync(await download.path()), before);
  await button(page, "Edit").click();
  await field(page, "Replace with a file").setInputFiles({ name: "new", mimeType: "image/png", buffer: after });
  await confirm(page, "Save");
  assert.equal((await tenant.get("blob")).value_base64, after.toString("base64"));
});

test("an alias sees its prefixes, and no action beyond its rights", async (t) => {
  const tenant = await world.cluster.tenant("restricted");
  await tenant.set("config/currency", "EUR");
  const { alias } = await tenant.call("alias/grant", { read: ["config/"], write: ["jobs/"] });
  const page = await world.signIn(t, alias);
  await see(page, "may read only these prefixes");
  assert.deepEqual(await names(page), ["config/", "jobs/"]);
  await link(page, "config/").click();
  await link(page, "currency").click();
  await see(shownValue(page), "EUR");
  assert.equal(await button(page, "Edit").count(), 0);
});

test("the console uses at most a fifth of its key's rate", async (t) => {
  const tenant = await world.cluster.tenant("slow");
  await tenant.fill(3500, (i) => ({ key: `all/${i}`, value: "" }));
  await world.cluster.root.call("admin/limits/set", {
    key_uuid: tenant.id,
    limits: { rate_per_second_data_limit: 10 },
  });
  const page = await world.signIn(t, tenant.key);
  await button(page, "Largest keys").click();
  await see(page, "3,500 keys with");
  // A lower bound on the page's own clock, which a slow machine cannot break: n requests need n - 1 gaps of 500 ms.
  const [requests, elapsedMs] = await page.evaluate(() => [
    performance.getEntriesByType("resource").filter(({ name }) => name.includes("/api/vs/")).length,
    performance.now(),
  ]);
  assert.ok(requests >= 5 && elapsedMs >= (requests - 1) * 500, `${requests} requests in ${elapsedMs} ms`);
});

test("a space at either end of a name is visible", async (t) => {
  const tenant = await world.cluster.tenant("app");
  for (const key of [" ", " a", "a", "a ", "a b"]) await tenant.set(key, "");
  const page = await world.signIn(t, tenant.key);
  await link(page, "a b").waitFor();
  assert.deepEqual(await names(page), ["\\u0020", "\\u0020a", "a", "a\\u0020", "a b"]);
});

test("JSON on one line is edited indented and saved in its layout, and broken JSON needs a second Save", async (t) => {
  const { tenant, page } = await openKey(t, "doc", { value: "" });
  for (const value of ['{"id":12345678901234567890,"a, b":1}', '{"id": 12345678901234567890, "a, b": 1}']) {
    await tenant.set("doc", value);
    await see(shownValue(page), '"a, b": 1');
    await button(page, "Edit").click();
    const indented = await field(page, "Value").inputValue();
    assert.equal(indented, '{\n  "id": 12345678901234567890,\n  "a, b": 1\n}');
    await field(page, "Value").fill(indented.replace("a, b", "c: d"));
    await confirm(page, "Save");
    assert.equal((await tenant.get("doc")).value, value.replace("a, b", "c: d"));
    await see(shownValue(page), "c: d");
  }
  await button(page, "Edit").click();
  await field(page, "Value").fill('{ "id": 1, }');
  await button(page, "Save").click();
  await see(page.getByRole("alert"), "This is not valid JSON");
  await confirm(page, "Save");
  assert.equal((await tenant.get("doc")).value, '{ "id": 1, }');
});

test("an expiry is set and removed, and a rename replaces no other key", async (t) => {
  const { tenant, page } = await openKey(t, "old", { value: "mine" });
  await tenant.set("taken", "theirs");
  await button(page, "Change expiry").click();
  await confirm(page, "Save");
  assert.equal((await tenant.get("old")).ttl_ms, undefined);
  await button(page, "Change expiry").click();
  await field(page, "Expiry").selectOption("after");
  await field(page, "Time to live").fill("0");
  await button(page, "Save").click();
  await see(page.getByRole("alert"), "must be above 0");
  await audit(page);
  await field(page, "Time to live").fill("2");
  await confirm(page, "Save");
  await button(page, "Rename").click();
  await field(page, "New name").fill("taken");
  await page.keyboard.press("Enter");
  await see(page.getByRole("alert"), "A key with this name exists");
  await audit(page);
  await field(page, "New name").fill("new:name");
  await confirm(page, "Rename");
  await link(page, "name").waitFor();
  assert.ok((await tenant.get("new:name")).ttl_ms > 3_600_000);
  await button(page, "Change expiry").click();
  await field(page, "Expiry").selectOption("never");
  await confirm(page, "Save");
  const [old, renamed, taken] = await Promise.all(["old", "new:name", "taken"].map((key) => tenant.get(key)));
  assert.deepEqual([old, renamed.value, renamed.ttl_ms, taken.value], [null, "mine", undefined, "theirs"]);
});
