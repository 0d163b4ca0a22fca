import assert from "node:assert/strict";
import { after, test } from "node:test";
import { InsiDB } from "insidb";
import { Cluster, PATIENT } from "./cluster.js";
import { proxy, refuse, serve } from "./servers.js";

const cluster = await Cluster.start();
after(() => cluster.stop());

test("each kind of write is applied once when its response is lost", async (t) => {
  const { key } = await cluster.tenant();
  const seen = new Set<unknown>();
  const isFirstTry = (name: unknown) => !seen.has(name) && Boolean(seen.add(name));
  const url = await proxy(t, cluster.first.url, (request) => isFirstTry(request.headers["idempotency-key"]));
  const { values } = new InsiDB(url, key, PATIENT);
  const first = await values.setnx("k", "1");
  assert(first);
  assert.equal(await values.bump("k"), 2n);
  assert.equal(await values.cas("k", "2", "3"), first + 2);
  assert.equal(await values.set("k", "4"), first + 3);
  assert.equal((await values.batch([{ op: "bump", key: "k" }]))[0]?.sum, 5n);
  assert.equal(await values.touch("k", null), true);
  await values.delete("k", { ifValue: "5" });
  const push = ["RPUSH", "jobs", "a"];
  assert.deepEqual(await values.pipeline([push, push]), [1, 2]);
  assert.deepEqual(await values.transaction([push, push]), [3, 4]);
  assert.equal(seen.size, 9);
});

test("a write without any response has an unknown outcome, and a read is safe to retry", async (t) => {
  const { db, key } = await cluster.tenant();
  const { values } = new InsiDB(await proxy(t, cluster.first.url, () => true), key);
  await assert.rejects(values.bump("n"), { code: "outcome_unknown", isRetrySafe: false });
  await assert.rejects(values.get("n"), { code: "unreachable", isRetrySafe: true });
  assert.equal(await db.values.get("n"), "1");
});

test("a lock is taken although every response to its setnx is lost", async (t) => {
  const { db, key } = await cluster.tenant();
  const url = await proxy(t, cluster.first.url, (request) => request.url?.endsWith("/setnx") === true);
  const lock = await new InsiDB(url, key).values.lock("l");
  assert.equal(lock.revision, (await db.values.entry("l"))?.revision);
  assert(await lock.release());
});

test("the outcome stays unknown if the retry is refused", async (t) => {
  let tries = 0;
  const url = await serve(t, (_, response) =>
    ++tries === 1 ? response.destroy() : refuse(response, 409, "key_exists"),
  );
  await assert.rejects(new InsiDB(url, "key").values.setnx("k", "v"), { code: "outcome_unknown" });
  assert.equal(tries, 2);
});

test("commands keep their idempotency key in every try", async (t) => {
  const cases: [answers: string[], code?: string][] = [
    [["lost", "overloaded"]],
    [["lost", "invalid_parameter"], "outcome_unknown"],
    [["invalid_parameter"], "invalid_parameter"],
    [["command_failed"], "command_failed"],
  ];
  for (const [answers, code] of cases) {
    const keys: unknown[] = [];
    const url = await serve(t, (request, response) => {
      const answer = answers[keys.length];
      keys.push(request.headers["idempotency-key"]);
      if (answer === undefined) response.end('[{"result":1}]');
      else if (answer === "lost") response.destroy();
      else refuse(response, answer === "overloaded" ? 503 : 400, answer);
    });
    const call = new InsiDB(url, "key").values.pipeline([["RPUSH", "jobs", "a"]]);
    if (code) await assert.rejects(call, { code });
    else assert.deepEqual(await call, [1]);
    assert(keys[0]);
    assert.deepEqual(keys, Array(answers.length + (code ? 0 : 1)).fill(keys[0]));
  }
});

test("every node is tried, and the next call starts at the node that answered", async (t) => {
  let refusals = 0;
  const cutOff = await serve(t, (_, response) => {
    refusals++;
    refuse(response, 503, "no_leader");
  });
  const { key } = await cluster.tenant();
  const { values } = new InsiDB([cutOff, cutOff, cutOff, cutOff, cutOff, cluster.first.url], key);
  await values.set("k", "v");
  assert.equal(await values.get("k"), "v");
  assert.equal(refusals, 5);
});

test("a node that hangs is given up", async (t) => {
  const url = await serve(t, () => {});
  const db = new InsiDB(url, "key", { timeoutMs: 50, triesMax: 1 });
  await assert.rejects(db.ping(), { code: "unreachable", message: /timed out/ });
  await assert.rejects(db.values.set("k", "v"), { code: "outcome_unknown" });
});

test("a rate limit and a long Retry-After are left to the caller", async (t) => {
  for (const [status, code, seconds] of [
    [429, "rate_limited", 1],
    [503, "overloaded", 600],
  ] as const) {
    let tries = 0;
    const url = await serve(t, (_, response) => {
      tries++;
      refuse(response, status, code, { "retry-after": seconds });
    });
    await assert.rejects(new InsiDB(url, "key").values.set("k", "v"), {
      code,
      isRetrySafe: true,
      retryAfterMs: seconds * 1000,
    });
    assert.equal(tries, 1);
  }
});

test("the answers of another web server are errors", async (t) => {
  for (const [status, ofWrite] of [
    [200, "outcome_unknown"],
    [404, "unexpected_answer"],
    [502, "outcome_unknown"],
  ] as const) {
    const url = await serve(t, (_, response) => response.writeHead(status).end("<h1>Welcome</h1>"));
    const { values } = new InsiDB(url, "key", { triesMax: 1 });
    await assert.rejects(values.get("k"), { code: "unexpected_answer", status });
    await assert.rejects(values.watch(), { code: "unexpected_answer", status });
    await assert.rejects(values.set("k", "v"), { code: ofWrite });
  }
});

test("a moved tenant is followed only to a URL that the client was given", async (t) => {
  const { key } = await cluster.tenant();
  const target = cluster.first.url;
  const source = await serve(t, (_, response) => refuse(response, 421, "moved", { "x-insidb-moved-to": target }));
  await assert.rejects(new InsiDB(source, key).values.bump("n"), { code: "moved", status: 421 });
  assert.equal(await new InsiDB([source, target], key, PATIENT).values.bump("n"), 1n);
  (await new InsiDB([source, target], key, PATIENT).values.watch("")).close();
});
