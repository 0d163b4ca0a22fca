// Makes the pictures of docs/pictures from a real cluster. `--minutes` is how long it sends traffic for the charts first.
import { join } from "node:path";
import { parseArgs } from "node:util";
import { launch, link, newPage, see, signInUrl } from "../tests/browser.js";
import { REPOSITORY, startCluster } from "../tests/cluster.js";
import { seed, sendTraffic } from "./demo.js";

const { values: options } = parseArgs({ options: { minutes: { type: "string", default: "1" } } });
const cluster = await startCluster(3);
let browser;

async function open(key, height) {
  const url = signInUrl(cluster.nodes[0], key);
  const page = await newPage(browser, url, { viewport: { width: 1120, height }, reducedMotion: "reduce" });
  await page.goto(url);
  return page;
}

async function save(page, name) {
  await page.mouse.move(0, 0);
  await page.screenshot({ path: join(REPOSITORY, `docs/pictures/console-${name}.png`) });
}

try {
  const tenants = await seed(cluster);
  await sendTraffic(tenants, 60 * Number(options.minutes));
  browser = await launch();

  const keys = await open(tenants[0].key, 810);
  await link(keys, "config/").click();
  await link(keys, "checkout").click();
  await Promise.all(["payment_methods", "Live", "of 16 MiB"].map((text) => see(keys, text)));
  await save(keys, "keys");

  const admin = await open(cluster.root.key, 700);
  await link(admin, "Tenants").click();
  await admin
    .getByRole("img", { name: /at most [1-9]/ })
    .first()
    .waitFor();
  await save(admin, "tenants");

  cluster.nodes[2].kill();
  await admin.setViewportSize({ width: 1120, height: 640 });
  await link(admin, "Cluster").click();
  await see(admin, "1 not responding");
  await admin.getByText("has no leader").first().waitFor({ state: "detached" });
  await save(admin, "cluster");
} finally {
  await browser?.close();
  await cluster.stop();
}
