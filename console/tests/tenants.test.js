import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import { audit, button, confirm, field, link, MARKUP, see, setUp } from "./browser.js";
import { connectRedis, INSIC, startCluster } from "./cluster.js";

const world = setUp();
const names = (page) => page.getByRole("table").getByRole("link").allTextContents();
const secret = (page) =>
  page
    .getByRole("dialog")
    .getByText(/^insi_/)
    .textContent();
const fact = (page, term) => page.locator("dl > div", { hasText: term });
const statusOf = (key) => world.cluster.nodes[0].as(key).status("ping");

async function openTenants(t) {
  const page = await world.signIn(t, world.cluster.root.key);
  await link(page, "Tenants").click();
  return page;
}

test("an operator finds a refused tenant, and raises its quota", async (t) => {
  const tenant = await world.cluster.tenant("cramped", { bytes_on_disk: 1024, bytes_in_memory: 1_000_001 });
  const write = { key: "big", value: "x".repeat(2000) };
  assert.equal(await tenant.status("vs", write), 400);
  const page = await openTenants(t);
  await see(page.getByRole("row", { name: "cramped" }), "Quota exceeded");
  await page.getByRole("img", { name: "at most 1" }).waitFor();
  await audit(page);
  await link(page, "cramped").click();
  await see(page, "A write did not fit the quota");
  await audit(page);
  await button(page, "Edit limits").click();
  await audit(page);
  await world.cluster.root.call("admin/limits/set", {
    key_uuid: tenant.id,
    limits: { rate_per_second_data_limit: 77 },
  });
  await field(page, "Value Store quota").fill("1.5");
  await field(page, "Unit of Value Store quota").selectOption("MiB");
  await confirm(page, "Save");
  await see(page, "of 1.5 MiB");
  const limits = {
    bytes_on_disk: 1_572_864,
    bytes_in_memory: 1_000_001,
    rate_per_second_data_limit: 77,
    cache_when_full: "refuse",
  };
  assert.deepEqual((await tenant.call("limits")).max_limits, limits);
  assert.equal(await tenant.status("vs", write), 200);
});

test("a connection limit and patience are set and removed, and are sent only when they change", async (t) => {
  await world.cluster.tenant("leaky");
  const page = await openTenants(t);
  await link(page, "leaky").click();
  async function save(label, value, shown) {
    await button(page, "Edit limits").click();
    await field(page, label).fill(value);
    const [request] = await Promise.all([page.waitForRequest("**/limits/set*"), confirm(page, "Save")]);
    await see(fact(page, label), shown);
    return request.postDataJSON().limits;
  }
  assert.deepEqual(await save("Rate limit", "70", "70 per second"), { rate_per_second_data_limit: 70 });
  assert.deepEqual(await save("Connection limit", "25", "25 per node"), { connections: 25 });
  assert.deepEqual(await save("Patience", "5000", "5,000 ms"), { patience_ms: 5000 });
  assert.deepEqual(await save("Rate limit", "80", "80 per second"), { rate_per_second_data_limit: 80 });
  assert.deepEqual(await save("Connection limit", "", "None"), { connections: 0 });
  await see(fact(page, "Patience"), "5,000 ms");
  assert.deepEqual(await save("Patience", "", "None"), { patience_ms: 0 });
  await button(page, "Edit limits").click();
  await field(page, "Lua scripts").selectOption("false");
  await confirm(page, "Save");
  await see(fact(page, "Lua scripts"), "Turned off");
});

test("a tenant for Redis gets sixteen databases, which its keys and its command line show", async (t) => {
  const page = await openTenants(t);
  await button(page, "New tenant").click();
  await field(page, "Name").fill("harbor");
  await field(page, "Used for").selectOption("redis");
  await confirm(page, "Create");
  const key = await secret(page);
  await confirm(page, "Done");
  await link(page, "harbor").click();
  await see(fact(page, "Databases"), "16, all durable");
  await see(fact(page, "Largest value"), "16 MiB");
  const tenant = world.cluster.nodes[0].as(key);
  await tenant.call("databases/5/redis", ["SET", "job", "1"]);
  await button(page, "Edit limits").click();
  await field(page, "Databases in the Cache").fill("5");
  await button(page, "Save").click();
  await see(page, /Database 5 .*empty/);
  await field(page, "Databases in the Cache").fill("0, 2");
  await confirm(page, "Save");
  await see(fact(page, "Databases"), "16, in the Cache: 0, 2");

  const own = await world.signIn(t, key);
  await see(own, "The database 0 is empty");
  await field(own, "Database").selectOption("Database 5");
  await own.getByRole("link", { name: "job" }).waitFor();
  await audit(own);
  await link(own, "Command line").click();
  await field(own, "Command").fill("SELECT 5");
  for (const index of [5, 0]) await field(own, "Database").selectOption({ index });
  await field(own, "Command").press("Enter");
  assert.equal(await field(own, "Database").evaluate((list) => list.selectedOptions[0].text), "Database 5");
  for (const line of ["SELECT 5", "EXISTS job", "FLUSHALL"]) {
    await field(own, "Command").fill(line);
    await field(own, "Command").press("Enter");
  }
  await see(own, "(integer) 1");
  await see(own, "Delete all keys in every database?");
});

test("an operator finds the tenant that uses the most processor time, and sees its resources", async (t) => {
  const tenant = await world.cluster.tenant("wasteful");
  const { send } = await connectRedis(world.cluster.nodes[0], tenant.key, "worker");
  await send('EVAL "while true do end" 0'); // The script runs until the node aborts it.
  const page = await openTenants(t);
  await button(page, "Processor").click();
  await link(page.getByRole("row").nth(1), "wasteful").click();
  await see(fact(page, "Processor time"), /^[1-9][\d.]* m?s$/);
  await see(fact(page, "Waiting time"), /^[\d.]+ [µm]?s$/);
  await see(fact(page, "Memory held"), /^[\d,.]+ (Ki|Mi)?B$/);
  await see(fact(page, "Open connections"), /^1$/);
  await audit(page);
});

test("a key with markup in its name is created, rotated, revoked, reinstated and deleted", async (t) => {
  const page = await openTenants(t);
  await button(page, "New tenant").click();
  await field(page, "Name").fill(MARKUP);
  await confirm(page, "Create");
  const first = await secret(page);
  assert.equal(await statusOf(first), 200);
  await audit(page);
  await confirm(page, "Done");
  await link(page, MARKUP).click();

  await button(page, "Rotate").click();
  await field(page, "The old key stops working").selectOption("Now");
  await confirm(page, "Rotate key");
  const second = await secret(page);
  await confirm(page, "Done");
  assert.deepEqual([await statusOf(first), await statusOf(second)], [401, 200]);
  await page.getByText(second).first().waitFor({ state: "detached" });

  await button(page, "Change expiry").click();
  await field(page, "Expiry").fill("2099-01-02T03:04");
  await confirm(page, "Save");
  await button(page, "Revoke").click();
  assert.equal(await statusOf(second), 200);
  await confirm(page, "Revoke key");
  assert.equal(await statusOf(second), 401);
  await button(page, "Reinstate").click();
  assert.match(await field(page, "Expiry").inputValue(), /^2099-01-02T03:04/);
  await confirm(page, "Reinstate key");
  assert.equal(await statusOf(second), 200);

  await button(page, "Delete").click();
  await field(page, "Type the tenant's name to confirm").fill("another");
  await button(page, "Delete tenant").click();
  await see(page.getByRole("alert"), "The name differs");
  await audit(page);
  await field(page, "Type the tenant's name to confirm").fill(MARKUP);
  await confirm(page, "Delete tenant");
  await page.getByRole("heading", { name: "Tenants", exact: true }).waitFor();
  await link(page, MARKUP).waitFor({ state: "detached" });
  assert.equal(await statusOf(second), 401);
});

test("a new tenant gets snippets that work as they are pasted", async (t) => {
  const [node] = world.cluster.nodes;
  const page = await openTenants(t);
  await button(page, "New tenant").click();
  await field(page, "Name").fill("newcomer");
  await confirm(page, "Create");
  const key = await secret(page);
  async function copied(client, title) {
    await button(page, client).click();
    await button(field(page, title), "Copy").click();
    await see(field(page, title), "Copied");
    return page.evaluate(() => navigator.clipboard.readText());
  }
  assert.equal(await copied("Redis", "URL"), `redis://:${key}@${node.resp}/0`);
  assert.match(await copied("Sentinel", "Settings"), /^sentinel_address/);
  const client = `InsiDB("http://${node.public}", "${key}")`;
  assert.ok((await copied("Python", "first.py")).includes(client));
  assert.ok((await copied("TypeScript", "first.mts")).includes(client));
  const script = `${await copied("curl", "Write")} && ${await copied("curl", "Read")}`;
  assert.match((await promisify(execFile)("sh", ["-c", script], { env: { PATH: process.env.PATH } })).stdout, /hello/);
  await audit(page);
});

test("a tenant's page has the snippets, which work once the placeholder is replaced", async (t) => {
  const tenant = await world.cluster.tenant("forgetful");
  const { key } = await world.cluster.root.call("admin/operators/create", { name: "helpdesk", role: "observer" });
  const page = await world.signIn(t, key);
  await link(page, "forgetful").click();
  await see(field(page, "URL"), `redis://:YOUR_API_KEY@${world.cluster.nodes[0].resp}/0`);
  await button(page, "curl").click();
  await button(field(page, "Write"), "Copy").click();
  await see(field(page, "Write"), "Copied");
  const script = (await page.evaluate(() => navigator.clipboard.readText())).replace("YOUR_API_KEY", tenant.key);
  await promisify(execFile)("sh", ["-c", script], { env: { PATH: process.env.PATH } });
  assert.equal((await tenant.get("greeting")).value, "hello");
});

test("a rotation whose response is lost is not made twice", async (t) => {
  const tenant = await world.cluster.tenant("unlucky");
  const page = await openTenants(t);
  const loseResponse = (route) => route.fetch().then(() => route.abort());
  await page.route("**/admin/api/rotate", loseResponse, { times: 1 });
  await link(page, "unlucky").click();
  await button(page, "Rotate").click();
  await confirm(page, "Rotate key");
  // A second rotation would have ended the first secret's grace period.
  assert.deepEqual([await statusOf(tenant.key), await statusOf(await secret(page))], [200, 200]);
});

test("a list of more tenants than one request returns is searched, sorted and paged", async (t) => {
  for (let start = 0; start < 1050; start += 50) {
    await Promise.all(Array.from({ length: 50 }, (_, i) => world.cluster.tenant(`team-${start + i}`)));
  }
  await (await world.cluster.tenant("team-busy")).set("key", "value");
  const page = await openTenants(t);
  await field(page, "Search by name or ID").fill("TEAM-");
  await see(page, /^1–25 of 1,051 tenants$/);
  assert.deepEqual((await names(page)).slice(0, 3), ["team-busy", "team-0", "team-1"]);
  await button(page, "Name").click();
  await button(page, "Next").click();
  assert.equal((await names(page))[0], "team-25");
  await button(page, "Name").click();
  assert.deepEqual((await names(page)).slice(0, 2), ["team-busy", "team-1049"]);
  await field(page, "Search by name or ID").fill("nobody");
  await see(page, "No tenant matches");
});

test("a second tenant of the same name needs a confirmation", async (t) => {
  await world.cluster.tenant("twin");
  const page = await openTenants(t);
  await field(page, "Search by name or ID").fill("twin");
  await link(page, "twin").waitFor();
  await button(page, "New tenant").click();
  await field(page, "Name").fill("twin");
  await button(page, "Create").click();
  await see(page, "A tenant with this name exists");
  await world.cluster.root.call("admin/insight/entity", { key_uuid: "twin" }); // An ambiguous name would fail.
  await confirm(page, "Create");
  assert.equal(await statusOf(await secret(page)), 200);
});

test("the limits dialog explains a huge number, and a node that is slow to answer", async (t) => {
  await world.cluster.tenant("vast");
  const page = await openTenants(t);
  await field(page, "Search by name or ID").fill("vast");
  await link(page, "vast").click();
  await button(page, "Edit limits").click();
  await field(page, "Value Store quota").fill("1e30");
  await button(page, "Save").click();
  await see(page, "A limit is too large");

  const held = new Promise((resolve) => void page.route("**/limits/set*", resolve));
  await field(page, "Value Store quota").fill("2");
  await button(page, "Save").click();
  await see(page, "Still waiting for the node");
  await (await held).continue();
  await see(page, "of 2 GiB");
});

test("a dialog shows the error of a request that was slow", async (t) => {
  await world.cluster.tenant("late");
  const page = await openTenants(t);
  await field(page, "Search by name or ID").fill("late");
  await link(page, "late").click();
  await button(page, "Edit limits").click();
  const held = new Promise((resolve) => void page.route("**/limits/set*", resolve));
  await field(page, "Value Store quota").fill("2");
  await button(page, "Save").click();
  await see(page, "Still waiting for the node");
  await (await held).fulfill({ status: 400, json: { code: "invalid_request", detail: "It was refused late" } });
  await see(page, "It was refused late");
});

test("a tenant that is leaving or has moved is not called active", async (t) => {
  const other = await startCluster();
  t.after(() => other.stop());
  const { id, key } = await world.cluster.tenant("mover");
  const step = (cluster, name, fields) => cluster.root.call("admin/api/move", { key_uuid: id, step: name, ...fields });
  const { identity } = await step(world.cluster, "status");
  const { move_id } = await step(other, "expect", { identity });
  await step(world.cluster, "leave", { move_id });
  const page = await openTenants(t);
  await see(page.getByRole("row", { name: "mover" }), "Leaving");
  await link(page, "mover").click();
  await see(page, "is still served here");

  const profiles = mkdtempSync(join(tmpdir(), "insidb-console-"));
  t.after(() => rmSync(profiles, { recursive: true }));
  const insic = ({ nodes: [node], root }, ...command) => {
    const urls = ["--url", `http://${node.public}`, "--admin-url", `http://${node.private}`];
    return promisify(execFile)(INSIC, [...urls, "--key", root.key, ...command], { env: { XDG_CONFIG_HOME: profiles } });
  };
  await insic(other, "login", "--profile", "other");
  await insic(world.cluster, "keys", "move", id, "--to", "other", "--to-redis-url", `redis://${other.nodes[0].resp}`);
  await connectRedis(world.cluster.nodes[0], key, "worker");
  await see(page, "1 Redis connection is relayed");
  await see(page, "has moved to another cluster");
  await page.getByText("Moved", { exact: true }).waitFor();
  assert.equal(await page.getByText("Active", { exact: true }).count(), 0);
  assert.equal(await page.getByRole("heading", { name: "Connect" }).count(), 0);
  await audit(page);
});
