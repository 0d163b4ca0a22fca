// Runs each snippet as the console shows it, with its real client, against a node from `insid init`.
import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, existsSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { promisify } from "node:util";
import { audit, button, confirm, field, launch, link, newPage, signInUrl } from "./browser.js";
import { INSID, REPOSITORY, TIMEOUT_MS, until } from "./cluster.js";

const MODULES = join(REPOSITORY, "console/node_modules");
const home = mkdtempSync(join(tmpdir(), "insidb-snippets-"));
const env = { PATH: process.env.PATH, PYTHONPATH: join(REPOSITORY, "clients/python/src") };
const run = async (program, args, cwd) =>
  (await promisify(execFile)(program, args, { cwd, env, timeout: TIMEOUT_MS })).stdout;
let browser;

before(async () => {
  const [source, client] = [join(REPOSITORY, "clients/typescript"), join(home, "node_modules/insidb")];
  await run(join(MODULES, ".bin/tsc"), ["--project", source, "--noCheck", "--outDir", join(client, "dist")]);
  cpSync(join(source, "package.json"), join(client, "package.json"));
  symlinkSync(join(MODULES, "ioredis"), join(home, "node_modules/ioredis"));
  browser = await launch();
});
after(async () => {
  await browser?.close();
  rmSync(home, { recursive: true, force: true });
});

/** Starts a node, and returns its console on the dialog of a new tenant. */
async function newTenant(t, flags) {
  const dir = mkdtempSync(join(home, "node-"));
  const ports = ["--public", "--private", "--resp"].flatMap((flag) => [flag, "127.0.0.1:0"]);
  await run(INSID, ["init", "--data-dir", dir, ...ports, ...flags]);
  const [config, addresses] = [["--config", join(dir, "insid.toml")], join(dir, "addresses.json")];
  const child = spawn(INSID, ["run", ...config], { env, stdio: "ignore" });
  t.after(() => child.kill("SIGKILL") && once(child, "close"));
  await until("the node to serve", () => existsSync(addresses));
  const scheme = flags.includes("--certificate-for") ? "https" : "http";
  const node = { console: `${scheme}://${JSON.parse(readFileSync(addresses, "utf8")).private}/console/` };
  const page = await newPage(browser, node.console, { ignoreHTTPSErrors: true });
  await page.goto(signInUrl(node, (await run(INSID, ["root-key", ...config])).trim()));
  await link(page, "Tenants").click();
  await button(page, "New tenant").first().click();
  await field(page, "Name").fill("shop");
  await confirm(page, "Create");
  return page;
}

const python = (code) => [join(MODULES, ".python/bin/python"), ["-c", code]];
const shell = (code) => ["sh", ["-c", code]];
/** For each tab, the commands that run its snippets. Each sets the key `greeting`. */
const CLIENTS = {
  Redis: (blocks) => [shell(blocks["redis-cli"])],
  // An open connection would keep Node running.
  Sentinel: (blocks) => [
    python(blocks["redis-py"]),
    ["node", ["--input-type=module", "--eval", `${blocks.ioredis}\ndb.disconnect();`]],
  ],
  Python: (blocks) => [python(blocks["first.py"])],
  TypeScript: (blocks) => [shell(blocks.Run)],
  curl: (blocks) => [shell(blocks.Write)],
};

/** Opens a tab, and saves those of its blocks that are files in an empty directory. */
async function paste(page, tab) {
  await button(page.getByRole("dialog"), tab).click();
  const groups = await page
    .locator(".snippet")
    .evaluateAll((all) => all.map((group) => [group.ariaLabel, group.querySelector("pre").innerText]));
  const dir = mkdtempSync(join(home, "client-"));
  for (const [title, text] of groups) if (title.includes(".")) writeFileSync(join(dir, title), text);
  return { blocks: Object.fromEntries(groups), dir };
}

const SENTINEL = ["--sentinel", "127.0.0.1:0"];
for (const [setup, flags] of Object.entries({
  "without TLS": SENTINEL,
  "with a certificate for its address": [...SENTINEL, "--certificate-for", "127.0.0.1"],
  "with a certificate for a name only": ["--certificate-for", "localhost"],
})) {
  test(`the snippets work as they are pasted, ${setup}`, async (t) => {
    const page = await newTenant(t, flags);
    const curl = await paste(page, "curl");
    const take = curl.blocks.Read.replace("curl", "curl -X DELETE");
    for (const [tab, commands] of Object.entries(CLIENTS)) {
      if (tab === "Sentinel" && !flags.includes("--sentinel")) continue;
      const { blocks, dir } = await paste(page, tab);
      for (const [program, args] of commands(blocks)) {
        await run(program, args, dir);
        assert.match(await run(...shell(curl.blocks.Read), curl.dir), /"hello"/, args.at(-1));
        assert.doesNotMatch(await run(...shell(`${take} && ${curl.blocks.Read}`), curl.dir), /"hello"/);
      }
    }
    await audit(page);
    assert.deepEqual(page.faults, []);
  });
}
