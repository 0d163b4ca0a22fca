// Measures the console with a large tenant and with many tenants. Use a release build: INSID=target/release/insid.
// All times are taken inside the page, and end with the first frame that shows the result.
import { parseArgs } from "node:util";
import { launch, newPage, signInUrl } from "../tests/browser.js";
import { startCluster } from "../tests/cluster.js";

const defaults = { keys: "1000000", tenants: "10000", runs: "5" };
const options = Object.fromEntries(
  Object.entries(defaults).map(([name, value]) => [name, { type: "string", default: value }]),
);
const { keys, tenants, runs } = Object.fromEntries(
  Object.entries(parseArgs({ options }).values).map(([name, value]) => [name, Number(value)]),
);
if (!(keys >= 1 && tenants >= 2 && runs >= 1))
  throw new Error("--keys and --runs must be at least 1, and --tenants at least 2");

/** Runs in the page. Returns the page's age at the end of the first frame in which an element has the text. */
function installClock() {
  const shows = (selector, pattern) =>
    [...document.querySelectorAll(selector)].some((element) => pattern.test(element.textContent));
  window.shown = async (selector, pattern = /./) => {
    do await new Promise(requestAnimationFrame);
    while (!shows(selector, pattern));
    await new Promise((painted) => setTimeout(painted));
    return performance.now();
  };
  window.firstRows = window.shown("tbody a");
}

async function measureKeys() {
  const first = await window.firstRows;
  const start = performance.now();
  document.querySelector("tbody a").click();
  return {
    "Keys: first screen, from the start of navigation": first,
    "Keys: open a folder": (await window.shown("tbody a", /^\d+$/)) - start,
  };
}

async function measureTenants() {
  await window.shown("nav a");
  let start = performance.now();
  location.hash = "#/tenants";
  const times = { "Tenants: first rows": (await window.shown(".tenants tbody a")) - start };
  times["Tenants: whole list"] = (await window.shown(".pager span", /tenants$/)) - start;
  start = performance.now();
  document.querySelector("th button").click();
  times["Tenants: sort by name"] = (await window.shown("th[aria-sort]", /Name/)) - start;
  start = performance.now();
  Object.assign(document.querySelector("input"), { value: "large" }).dispatchEvent(new Event("input"));
  times["Tenants: search"] = (await window.shown(".pager span", /^1 tenant$/)) - start;
  return times;
}

const cluster = await startCluster();
let browser;
try {
  console.log(`Writing ${keys} keys in 20 folders, and creating ${tenants} tenants with one request each…`);
  const large = await cluster.tenant("large");
  await large.fill(keys, (i) => ({ key: `folder-${i % 20}/${i}`, value: "x".repeat(32) }));
  let created = 1;
  async function createTenants() {
    while (created < tenants) await (await cluster.tenant(`tenant-${created++}`)).get("key");
  }
  await Promise.all(Array.from({ length: 32 }, createTenants));

  browser = await launch();
  const samples = {};
  for (let run = 0; run < runs; run++) {
    for (const [key, measure] of [
      [large.key, measureKeys],
      [cluster.root.key, measureTenants],
    ]) {
      const url = signInUrl(cluster.nodes[0], key);
      const page = await newPage(browser, url);
      await page.addInitScript(installClock);
      await page.goto(url);
      for (const [name, ms] of Object.entries(await page.evaluate(measure)))
        (samples[name] ??= []).push(Math.round(ms));
      await page.context().close();
    }
  }
  for (const [name, times] of Object.entries(samples)) {
    times.sort((a, b) => a - b);
    console.log(`${name.padEnd(50)} median ${times[times.length >> 1]} ms, slowest ${times.at(-1)} ms`);
  }
} finally {
  await browser?.close();
  await cluster.stop();
}
