import assert from "node:assert/strict";
import { existsSync, mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import { Cluster, INSID, PACKAGE } from "./cluster.js";
import { run } from "./process.js";

const cluster = await Cluster.start();
after(() => cluster.stop());

const { version } = JSON.parse(readFileSync(join(PACKAGE, "package.json"), "utf8")) as { version: string };

/**
 * Installs `source` into an empty project, and runs the first lines of the installed README. Returns the project's
 * path.
 */
async function installAndRun(source: string): Promise<string> {
  const cwd = mkdtempSync(join(cluster.dir, "project-"));
  writeFileSync(join(cwd, "package.json"), "{}");
  await run("npm", ["install", "--offline", "--no-audit", "--no-fund", "--cache", join(cluster.dir, "npm"), source], {
    cwd,
  });
  assert(existsSync(join(cwd, "node_modules/insidb/LICENSE")));
  const lines = /```js\n(.*?)\n```/s.exec(readFileSync(join(cwd, "node_modules/insidb/README.md"), "utf8"))?.[1] ?? "";
  assert.equal(lines.split("\n").length, 3);
  for (const file of ["first.mjs", "first.mts"]) writeFileSync(join(cwd, file), lines);
  const { db, key } = await cluster.tenant();
  await run(process.execPath, ["first.mjs"], { cwd, env: { INSIDB_URL: cluster.first.url, INSIDB_API_KEY: key } });
  assert.equal(await db.values.get("greeting"), "hello");
  return cwd;
}

test("the package has the server's version", async () => {
  assert.equal((await run(INSID, ["--version"])).split(/\s/)[1], version);
});

test("the archive installs, runs the README, and has types that need no DOM", async () => {
  await run(join(PACKAGE, "pack.sh"), ["release files"], { cwd: cluster.dir });
  const cwd = await installAndRun(join(cluster.dir, "release files", `insidb-${version}.tgz`));
  const types = ["--lib", "es2022", "--types", "node", "--typeRoots", join(PACKAGE, "node_modules/@types")];
  await run(
    join(PACKAGE, "node_modules/.bin/tsc"),
    ["--strict", "--noEmit", "--module", "nodenext", ...types, "first.mts"],
    { cwd },
  );
});

test("the git tag installs and runs the README", async () => {
  const cwd = mkdtempSync(join(cluster.dir, "repository-"));
  await run("git", ["init", "--quiet"], { cwd });
  await run("git", ["config", "user.name", "test"], { cwd });
  await run("git", ["config", "user.email", "test@example.invalid"], { cwd });
  await run("git", ["commit", "--quiet", "--allow-empty", "--no-gpg-sign", "--message", "first"], { cwd });
  assert.equal(await run(join(PACKAGE, "tag.sh"), [cwd]), `typescript-v${version}\n`);
  assert.equal(await run("git", ["status", "--porcelain"], { cwd }), "");
  await installAndRun(`git+file://${cwd}#typescript-v${version}`);
});
