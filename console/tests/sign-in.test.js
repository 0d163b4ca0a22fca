import assert from "node:assert/strict";
import { test } from "node:test";
import { audit, button, field, link, POLICY, see, setUp } from "./browser.js";

const world = setUp(1, { INSIDB_PUBLIC_CONSOLE: "true" });
const screens = (page) => page.getByRole("navigation", { name: "Screens" }).getByRole("link").allTextContents();
const operator = async (name, role) => (await world.cluster.root.call("admin/operators/create", { name, role })).key;

test("a key in the fragment signs in, leaves the address bar, and is kept only in memory", async (t) => {
  const page = await world.signIn(t, world.cluster.root.key);
  assert.equal(page.response.headers()["content-security-policy"], POLICY);
  await see(page, "The Value Store is empty");
  assert.equal(page.url(), world.cluster.nodes[0].console);
  assert.deepEqual(await screens(page), ["Keys", "Command line", "Activity", "Tenants", "Cluster"]);
  await audit(page);
  await link(page, "Tenants").click();
  await see(page, "No tenants yet");
  await audit(page);
  assert.deepEqual(await page.context().storageState({ indexedDB: true }), { cookies: [], origins: [] });
  assert.equal(await page.evaluate(() => sessionStorage.length), 0);
  await link(page, "Cluster").click();
  await see(page, "serves this console");
  await page.getByRole("heading", { name: world.cluster.nodes[0].private }).waitFor();
  await see(page.getByRole("region", { name: "Needs attention" }), "No backup");
  await audit(page);
  await page.goBack();
  await page.goBack();
  assert.equal(page.url(), world.cluster.nodes[0].console);
  await page.reload();
  await field(page, "API key").waitFor();
});

test("the form explains a wrong key, accepts a right one, and returns after signing out", async (t) => {
  const shop = await world.cluster.tenant("shop");
  const page = await world.open(t, world.cluster.nodes[0].console);
  await field(page, "API key").fill("insi_wrong");
  await page.keyboard.press("Enter");
  await see(page.getByRole("alert"), "does not accept this API key");
  await audit(page);
  await page.keyboard.insertText(` ${shop.key} `);
  await page.keyboard.press("Enter");
  await see(page, "The data of shop");
  assert.deepEqual(await screens(page), ["Keys", "Command line", "Activity"]);
  await button(page, "Sign out").click();
  assert.equal(await field(page, "API key").inputValue(), "");
});

test("one can stay signed in for the tab, until signing out or the end of the key", async (t) => {
  const tenant = await world.cluster.tenant("regular");
  const page = await world.open(t, world.cluster.nodes[0].console);
  async function deleteKeyWhileAway() {
    await page.goto("about:blank");
    await world.cluster.root.call("admin/api/delete", { key_uuid: tenant.id });
    await page.goto(world.cluster.nodes[0].console);
    await see(page, "does not accept this API key");
  }
  for (const end of [() => button(page, "Sign out").click(), deleteKeyWhileAway]) {
    await field(page, "API key").fill(tenant.key);
    await field(page, "Stay signed in for this tab").check();
    await button(page, "Sign in").click();
    await link(page, "Activity").click();
    await page.reload();
    await see(page, "The clients of regular");
    assert.equal(await page.evaluate(() => sessionStorage.length), 1);
    await end();
    assert.equal(await page.evaluate(() => sessionStorage.length + localStorage.length), 0);
  }
});

test("an admin can change tenants, and an observer can only look", async (t) => {
  await world.cluster.tenant("billing");
  const connect = ["Redis", "Sentinel", "Python", "TypeScript", "curl", "Copy", "Copy"];
  for (const [role, buttons] of [
    ["admin", ["Edit limits", "Rotate", "Change expiry", "Revoke", "Delete"]],
    ["observer", []],
  ]) {
    const page = await world.signIn(t, await operator(`our-${role}`, role));
    assert.deepEqual(await screens(page), ["Tenants", "Activity", "Cluster"]);
    assert.equal(await button(page, "New tenant").count(), role === "admin" ? 1 : 0);
    await link(page, "billing").click();
    await see(page, "Value Store quota");
    await button(page, "curl").waitFor();
    assert.deepEqual(await page.getByRole("main").getByRole("button").allTextContents(), [...buttons, ...connect]);
  }
});

test("the public listener offers only a tenant's screens", async (t) => {
  const node = { console: `http://${world.cluster.nodes[0].public}/console/` };
  const page = await world.signIn(t, world.cluster.root.key, node);
  assert.deepEqual(await screens(page), ["Keys", "Command line", "Activity"]);
  await page.goto(`${node.console}#key=${await operator("outside", "admin")}`);
  await see(page, "works only on the private listener");
  assert.equal(page.url(), node.console);
});

test("a session ends when its key is deleted", async (t) => {
  const tenant = await world.cluster.tenant("short-lived");
  const page = await world.signIn(t, tenant.key);
  await world.cluster.root.call("admin/api/delete", { key_uuid: tenant.id });
  await see(page, "has expired or was revoked");
});
