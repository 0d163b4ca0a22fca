import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { after, test } from "node:test";
import { InsiDB, type InsiDBError, type Lock } from "insidb";
import { Cluster, INSIC, PACKAGE, until } from "./cluster.js";
import { nextOf } from "./iteration.js";
import { cleanEnv, run } from "./process.js";
import { proxy, serve } from "./servers.js";

const cluster = await Cluster.start({ env: { INSIDB_WATCHES_MAX: "4" } });
after(() => cluster.stop());

async function lossOf(lock: Lock): Promise<InsiDBError> {
  if (!lock.signal.aborted) await once(lock.signal, "abort");
  return lock.signal.reason as InsiDBError;
}

test("holders exclude each other, with rising fencing tokens, also above watches_max", async () => {
  const { values } = (await cluster.tenant()).db;
  const tokens: number[] = [];
  const increment = async () => {
    const lock = await values.lock("l");
    tokens.push(lock.revision);
    await values.set("n", String(Number(await values.get("n")) + 1));
    assert(lock.isHeld);
    assert.deepEqual([await lock.release(), lock.isHeld, await lock.release()], [true, false, false]);
  };
  await Promise.all(Array.from({ length: 8 }, increment));
  assert.equal(await values.get("n"), "8");
  assert.deepEqual(
    tokens,
    [...new Set(tokens)].sort((a, b) => a - b),
  );
});

test("a waiter waits on a watch, and tries again only after the release", async (t) => {
  const { db, key } = await cluster.tenant();
  const routes: unknown[] = [];
  const url = await proxy(t, cluster.first.url, (request) => {
    routes.push(/\/vs\/(\w+)/.exec(request.url ?? "")?.[1]);
    return false;
  });
  const held = await db.values.lock("l");
  const waiting = new InsiDB(url, key).values.lock("l");
  await until("the watch", () => routes.includes("watch"));
  await assert.rejects(db.values.lock("l", { waitMs: 300 }), { code: "lock_held" });
  await held.release();
  const lock = await waiting;
  assert.deepEqual(routes, ["setnx", "watch", "setnx"]);
  await lock.release();
});

test("a waiter polls if the nodes refuse its watch", async (t) => {
  const { db, key } = await cluster.tenant();
  for (let count = 0; count < 4; count++) await db.values.watch("", { signal: t.signal });
  await assert.rejects(db.values.watch(), { code: "too_many_watches" });
  let requests = 0;
  const url = await proxy(t, cluster.first.url, () => {
    requests++;
    return false;
  });
  const held = await db.values.lock("l");
  const waiting = new InsiDB(url, key).values.lock("l");
  await until("some polls", () => requests > 3);
  await held.release();
  assert(await (await waiting).release());
});

test("a signal ends the wait", async () => {
  const { values } = (await cluster.tenant()).db;
  const held = await values.lock("l", { ttlMs: 315_360_000_000 });
  await assert.rejects(values.lock("l", { signal: AbortSignal.timeout(100) }), { name: "TimeoutError" });
  assert(held.isHeld);
  await held.release();
});

test("a lock renews itself, keeps its fencing token, and notices that its key was changed", async (t) => {
  const { values } = (await cluster.tenant()).db;
  const lock = await values.lock("l", { ttlMs: 6_000 });
  const watch = await values.watch("l", { signal: t.signal });
  for (let renewals = 0; renewals < 4; renewals++)
    assert.equal((await nextOf(watch, "changes")).changes[0]?.type, "touch");
  assert(lock.isHeld);
  const fenced = () =>
    values.batch([
      { op: "check", key: lock.key, ifRevision: lock.revision },
      { op: "bump", key: "n" },
    ]);
  await fenced();
  await values.set("l", "another holder");
  assert.equal((await lossOf(lock)).code, "lock_lost");
  await assert.rejects(fenced, { code: "revision_differs", failedWrite: 0 });
  assert.deepEqual([lock.isHeld, await lock.release(), await values.get("l")], [false, false, "another holder"]);
});

test("a lock that cannot be renewed counts as lost, and its renewals end", async (t) => {
  const { db, key } = await cluster.tenant();
  let isCut = false;
  const url = await proxy(t, cluster.first.url, () => isCut);
  const lock = await new InsiDB(url, key, { triesMax: Infinity }).values.lock("l", { ttlMs: 1_000 });
  isCut = true;
  assert.equal((await lossOf(lock)).code, "lock_lost");
  assert(!lock.isHeld);
  // With these unlimited tries, a renewal that went on would keep the test's process from ending.
  await until("the key to expire", async () => (await db.values.get("l")) === null);
});

test("a held lock lets its process end, and then expires", async () => {
  const { db, key } = await cluster.tenant();
  const script = `import { InsiDB } from "insidb";
    console.log((await new InsiDB(process.env.URL, process.env.KEY).values.lock("l", { ttlMs: 1500 })).revision);`;
  const env = { URL: cluster.first.url, KEY: key };
  const revision = await run(process.execPath, ["--input-type=module", "--eval", script], { cwd: PACKAGE, env });
  const lock = await db.values.lock("l");
  assert(lock.revision > Number(revision));
  await lock.release();
});

test("the client and insic lock exclude each other", async (t) => {
  const { db, key } = await cluster.tenant();
  const env = { INSIDB_URL: cluster.first.url, INSIDB_API_KEY: key, XDG_CONFIG_HOME: cluster.dir };
  const mine = await db.values.lock("l");
  await assert.rejects(run(INSIC, ["lock", "l", "--wait", "0s", "--", "true"], { env }), {
    code: 1,
    stderr: /holds the lock/,
  });

  const insic = spawn(INSIC, ["lock", "l", "--", "sh", "-c", "echo held; cat"], { env: cleanEnv(env) });
  t.after(() => insic.kill());
  const [isHeld, exit] = [once(insic.stdout, "data"), once(insic, "exit")];
  await mine.release();
  await isHeld;
  await assert.rejects(db.values.lock("l", { waitMs: 0 }), { code: "lock_held" });
  const waiting = db.values.lock("l");
  insic.stdin.end();
  assert.deepEqual(await exit, [0, null]);
  assert(await (await waiting).release());
});

test("a node that hangs does not stretch a short wait to the time limit of a try", { timeout: 60_000 }, async (t) => {
  const { key, db } = await cluster.tenant();
  await db.values.set("l", "taken");
  const hung = await serve(t, () => {});
  const { values } = new InsiDB([hung, ...cluster.urls], key, { timeoutMs: 600_000 });
  await assert.rejects(values.lock("l", { waitMs: 100 }), { code: "lock_held" });
});
