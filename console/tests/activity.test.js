import assert from "node:assert/strict";
import { test } from "node:test";
import { audit, button, confirm, field, link, MARKUP, see, setUp } from "./browser.js";
import { connectRedis, until } from "./cluster.js";

const world = setUp(1, { INSIDB_SLOW_REQUEST_MS: "0" });
const row = (page, name) => page.getByRole("row", { name }).first();
const connect = (tenant, name) => connectRedis(world.cluster.nodes[0], tenant.key, name);

test("a tenant finds its slow request, busy key, refusal and leaked connections", async (t) => {
  const tenant = await world.cluster.tenant("shop", { bytes_on_disk: 10, rate_per_second_data_limit: 100_000 });
  const name = "<b/id=injected>";
  const [worker, ...leaked] = await Promise.all(["worker", name, name].map((client) => connect(tenant, client)));
  await tenant.call("redis/0/pipeline", Array(1000).fill(["GET", MARKUP]));
  await worker.send(`SET '${MARKUP}' value`);
  await worker.send('EVAL "return 1" 0');
  const page = await world.signIn(t, tenant.key);
  await link(page, "Activity").click();
  await see(row(page, 'EVAL "return 1" 0'), "worker");
  await page.getByRole("img", { name: /^Requests .* at most [1-9]/ }).waitFor();
  await page.getByRole("img", { name: /^Latency .* ≤ \d/ }).waitFor();
  await audit(page);
  await button(page, "Pause").click();
  for (const [view, rowName, text] of [
    ["Commands", /^GET \d/, "1,000"],
    ["Busiest keys", MARKUP, "Value Store"],
    ["Refusals", "SET", "Quota exceeded"],
    ["Connections", name, /^2$/],
  ]) {
    await button(page, view).click();
    await see(row(page, rowName), text);
    await audit(page);
  }
  await button(row(page, name), "Close all").click();
  await confirm(page, "Disconnect");
  await until("the connections to close", () => leaked.every(({ socket }) => socket.closed));
  await row(page, name).waitFor({ state: "detached" }); // Closing ends the pause.
  assert.equal(await worker.send("PING"), "+PONG\r\n");
});

test("the slow log is sorted by each column, and keeps its order when it is refreshed", async (t) => {
  const tenant = await world.cluster.tenant("sorter");
  const run = async (name, command) => (await connect(tenant, name)).send(command);
  await run("worker-10", "SET a 1");
  await run("worker-9", 'EVAL "for i = 1, 1e5 do end" 0');
  const page = await world.signIn(t, tenant.key);
  await link(page, "Activity").click();
  const cells = (title) => page.locator(`td[data-title="${title}"]`).allTextContents();
  const workers = async () => [
    ...new Set((await cells("Client")).flatMap((text) => text.match(/^worker-(10|9|2)/)?.[0] ?? [])),
  ];
  const direction = (name) => page.getByRole("columnheader", { name }).getAttribute("aria-sort");
  const micros = (text) => parseFloat(text) * { µs: 1, ms: 1e3, s: 1e6 }[text.split(" ")[1]];

  assert.equal(await direction("Ended"), "descending");
  for (const title of ["Total", "Waiting", "Running", "Commit"]) {
    await button(page, title).click();
    const times = (await cells(title)).map(micros);
    assert.deepEqual(
      times,
      times.toSorted((a, b) => b - a),
      title,
    );
  }
  await button(page, "Client").click();
  assert.deepEqual([await direction("Client"), await workers()], ["ascending", ["worker-9", "worker-10"]]);
  await page.keyboard.press("Enter");
  await run("worker-2", "GET a");
  await button(page, "Pause").click();
  await button(page, "Resume").click(); // Refreshes at once.
  await row(page, "GET a").waitFor();
  assert.deepEqual([await direction("Client"), await workers()], ["descending", ["worker-10", "worker-9", "worker-2"]]);

  await page.setViewportSize({ width: 400, height: 800 });
  await field(page, "Order").selectOption("Sort by Request");
  const commands = (await cells("Request")).flatMap((text) => text.match(/^(EVAL|GET a|SET)/)?.[0] ?? []);
  assert.deepEqual(commands, ["EVAL", "GET a", "SET"]);
});

test("operators see all tenants or one, without arguments, and only an admin closes a connection", async (t) => {
  const client = await connect(await world.cluster.tenant(MARKUP), "mailer");
  await connect(await world.cluster.tenant("neighbour"), "bystander");
  await client.send("SET private confidential");
  async function openAs(role) {
    const { key } = await world.cluster.root.call("admin/operators/create", { name: `our-${role}`, role });
    return world.signIn(t, key);
  }

  const observer = await openAs("observer");
  await link(observer, "Activity").click();
  await see(row(observer, /^SET .* mailer/), "arguments hidden");
  await audit(observer);
  await button(observer, "Connections").click();
  await see(observer, "bystander");
  await link(row(observer, "mailer"), MARKUP).click();
  await see(observer, `The clients of ${MARKUP}`);
  assert.equal(await observer.getByText(/bystander|^Close/).count(), 0);

  const admin = await openAs("admin");
  await link(admin, MARKUP).click();
  await link(admin, "Show activity").click();
  await button(admin, "Connections").click();
  await button(admin, "Close").click();
  await see(admin.getByRole("dialog"), MARKUP);
  await confirm(admin, "Disconnect");
  await until("the connection to close", () => client.socket.closed);
  await see(admin, "Nothing to show");
});
