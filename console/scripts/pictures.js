// Makes the pictures of docs/pictures from a real cluster. `--minutes` is how long it sends traffic for the charts first.
// `--only history` saves that picture and leaves the others as they are.
import { join } from "node:path";
import { parseArgs } from "node:util";
import { button, launch, link, newPage, see, signInUrl } from "../tests/browser.js";
import { connectRedis, REPOSITORY, startCluster } from "../tests/cluster.js";
import { seed, sendTraffic } from "./demo.js";

const { values: options } = parseArgs({
  options: { minutes: { type: "string", default: "1" }, only: { type: "string" } },
});
const cluster = await startCluster(3, {}, ["--history", "7d"]);
let browser;

async function open(key, height) {
  const url = signInUrl(cluster.nodes[0], key);
  const page = await newPage(browser, url, { viewport: { width: 1240, height }, reducedMotion: "reduce" });
  await page.goto(url);
  return page;
}

async function save(page, name) {
  if (options.only && options.only !== name) return;
  await page.mouse.move(0, 0);
  await page.screenshot({ path: join(REPOSITORY, `docs/pictures/console-${name}.png`) });
}

/** Gives the slow log some entries from named clients. */
async function sendSlowCommands({ key, call }) {
  await call("redis/0", ["SLOWLOG", "RESET"]);
  for (const [name, command] of [
    ["cleanup", `EVAL "for _, p in ipairs(ARGV) do redis.call('KEYS', p) end" 0 *:draft *:tmp *:old *:lock`],
    ["web-2", "SETBIT seen:today 8000000 1"],
    ["reports", `EVAL "for i = 1, 200 do redis.call('ZRANGE', KEYS[1], 0, -1) end" 1 leaderboard`],
  ]) {
    await (await connectRedis(cluster.nodes[0], key, name)).send(command);
  }
}

try {
  const tenants = await seed(cluster);
  await sendTraffic(tenants, 60 * Number(options.minutes));
  browser = await launch();

  await sendSlowCommands(tenants[0]);
  const activity = await open(tenants[0].key, 740);
  await link(activity, "Activity").click();
  await see(activity, "Slow log");
  await save(activity, "activity");

  const keys = await open(tenants[0].key, 810);
  for (const name of ["user:", "1000:", "cart"]) await link(keys, name).click();
  await Promise.all(["quantity", "Live", "of 16 MiB"].map((text) => see(keys, text)));
  await save(keys, "keys");

  const admin = await open(cluster.root.key, 700);
  await link(admin, "Tenants").click();
  await admin
    .getByRole("img", { name: /at most [1-9]/ })
    .first()
    .waitFor();
  await save(admin, "tenants");

  await tenants[0].call("redis/0", ["FLUSHDB"]);
  await tenants[0].call("redis/0", ["MSET", "config/maintenance", "true", "visits", 3, "user:1501:cart", "{}"]);
  const history = await open(cluster.root.key, 1150);
  for (const name of ["Tenants", tenants[0].name, "History"]) await link(history, name).click();
  await button(history, "Whole window").click();
  await button(history.getByRole("row", { name: "Flush" }), "Go back to just before").click();
  await button(history, "Restore in place").waitFor();
  await save(history, "history");

  cluster.nodes[2].kill();
  await link(admin, "Cluster").click();
  await see(admin, "1 not responding");
  await admin.getByText("has no leader").first().waitFor({ state: "detached" });
  await save(admin, "cluster");
} finally {
  await browser?.close();
  await cluster.stop();
}
