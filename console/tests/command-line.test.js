import assert from "node:assert/strict";
import { test } from "node:test";
import { HINTS, UNAVAILABLE } from "../src/command-line/command-hints.js";
import { audit, button, confirm, field, link, MARKUP, see, setUp } from "./browser.js";

const world = setUp();

async function openCommandLine(t) {
  const tenant = await world.cluster.tenant(MARKUP);
  const page = await world.signIn(t, tenant.key);
  await link(page, "Command line").click();
  const input = field(page, "Command");
  const enter = (line) => input.fill(line).then(() => input.press("Enter"));
  const reply = () => page.getByRole("log").locator("pre").last().filter({ hasNotText: /^…$/ }).textContent();
  return { tenant, page, input, enter, reply, run: (line) => enter(line).then(reply) };
}

test("the hints cover exactly the server's commands", async () => {
  const { result } = await world.cluster.root.call("redis/0", ["COMMAND", "LIST"]);
  const hinted = new Set([...HINTS.map(({ name }) => name.split(" ")[0]), ...UNAVAILABLE]);
  assert.deepEqual(hinted, new Set(result.map((name) => name.split("|")[0].toUpperCase())));
});

test("commands are quoted and answered as in redis-cli", async (t) => {
  const { page, run } = await openCommandLine(t);
  for (const [line, reply] of [
    [String.raw`rpush l "a \"b\"\n" 'it\'s\n' "" "\xff\x00" voilà x"y z"`, "(integer) 6"],
    ["LRANGE l 0 2", String.raw`1) "a \"b\"\n"${"\n"}2) "it's\\n"${"\n"}3) ""`],
    ["LRANGE l 3 5", '1) "\\xff\\x00"\n2) "voilà"\n3) "xy z"'],
    ["GET missing", "(nil)"],
    ["INCRBY n 9007199254740993", "(integer) 9007199254740993"],
    [`EVAL "return\n{{1, {}}, {err='bad'}}" 0`, "1) 1) (integer) 1\n   2) (empty array)\n2) (error) bad"],
    [`ECHO '${MARKUP}'`, JSON.stringify(MARKUP)],
  ]) {
    assert.equal(await run(line), reply);
  }
  for (const line of ['DEL l "open', 'DEL "l"n', "DEL l\nGET n"]) assert.match(await run(line), /Nothing was sent/);
  assert.match(await run("GET l"), /^\(error\) WRONGTYPE/);
  assert.match(await run("INFO keyspace"), /^db0:keys=2/m);
  await audit(page);
  assert.match(await run(`EVAL "return string.rep('x', 100098)" 0`), /and 100 more characters$/);
});

test("the input completes, hints and recalls, also after a visit to another screen", async (t) => {
  const { page, input, run } = await openCommandLine(t);
  await input.fill("hgeta");
  await input.press("Tab");
  assert.equal(await input.inputValue(), "HGETALL ");
  await input.fill("xgroup ");
  await button(page, "XGROUP CREATE").click();
  await input.pressSequentially('"a b" ');
  assert.equal(await page.locator("mark").textContent(), "group");
  await audit(page);
  await input.fill("multi");
  await see(page, "MULTI needs a connection");

  await run("ECHO 1");
  await run("ECHO 2");
  await link(page, "Activity").click();
  await input.waitFor({ state: "detached" });
  await link(page, "Command line").click();
  await input.fill("draft");
  for (const step of ["Up:ECHO 2", "Up:ECHO 1", "Up:ECHO 1", "Down:ECHO 2", "Down:draft"]) {
    const [arrow, line] = step.split(":");
    await input.press(`Arrow${arrow}`);
    assert.equal(await input.inputValue(), line);
  }
  await button(page, "Clear").click();
  await see(page, "Run a Redis command");
});

test("FLUSHDB asks first, and empties only the selected store", async (t) => {
  const { tenant, page, enter, reply, run } = await openCommandLine(t);
  await button(page, "Cache").click();
  for (const line of ["SET k cached", "select 0", "SET k stored", "SELECT 1"]) assert.equal(await run(line), "OK");
  await enter('"flushdb" async');
  await see(page, "Delete all keys in the Cache?");
  await page.keyboard.press("Enter"); // A second Enter cancels.
  assert.equal(await run("GET k"), '"cached"');
  await enter("FLUSHDB");
  await confirm(page, "Delete all keys");
  assert.equal(await reply(), "OK");
  assert.equal(await run("GET k"), "(nil)");
  assert.equal((await tenant.get("k")).value, "stored");
});
