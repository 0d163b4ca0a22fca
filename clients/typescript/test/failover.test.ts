import assert from "node:assert/strict";
import { test } from "node:test";
import { InsiDB } from "insidb";
import { Cluster, PATIENT, until } from "./cluster.js";
import { nextOf } from "./iteration.js";

test("a killed leader of three doubles no write, and a watch, a mirror and a lock go on", async (t) => {
  const cluster = await Cluster.start({ size: 3 });
  t.after(() => cluster.stop());
  const { key } = await cluster.tenant();
  const nodes = await cluster.leaderFirst();
  const { values } = new InsiDB(
    nodes.map((node) => node.url),
    key,
    PATIENT,
  );
  const watch = await values.watch("n", { signal: t.signal });
  const mirror = await values.mirror("n", { signal: t.signal });
  const lock = await values.lock("l");

  const [WRITERS, BUMPS] = [8, 25];
  const sums: number[] = [];
  let killed: Promise<void> | undefined;
  const write = async () => {
    for (let count = 0; count < BUMPS; count++) {
      // The other writers have requests in flight at this moment.
      if (sums.push(Number(await values.bump("n"))) === 60) killed = nodes[0].kill();
    }
  };
  await Promise.all(Array.from({ length: WRITERS }, write));
  await killed;
  const expected = Array.from({ length: WRITERS * BUMPS }, (_, at) => at + 1);
  assert.deepEqual(
    sums.sort((a, b) => a - b),
    expected,
  );
  assert.equal(await values.get("n"), String(expected.length));

  const watched: number[] = [];
  let disconnections = 0;
  while (watched.length < expected.length) {
    const { value: event } = await watch.next();
    assert(event && event.type !== "reset");
    if (event.type === "disconnected") disconnections++;
    if (event.type === "changes") watched.push(...event.changes.map((change) => Number(change.value)));
  }
  assert.deepEqual(watched, expected);
  assert(disconnections > 0);
  await values.delete("n");
  assert.equal((await nextOf(watch, "changes")).changes[0]?.type, "delete");
  await values.set("n", "end");
  await until("the mirror to catch up", () => mirror.get("n") === "end");
  assert(await lock.release());
});

test("a write follows a follower's redirect with its API key", async (t) => {
  const cluster = await Cluster.start({ size: 3, env: { INSIDB_ON_FOLLOWER_WRITE: "redirect" } });
  t.after(() => cluster.stop());
  const { key } = await cluster.tenant();
  for (const [at, url] of cluster.urls.entries()) {
    assert.equal(await new InsiDB(url, key, PATIENT).values.bump("n"), BigInt(at + 1));
  }
});
