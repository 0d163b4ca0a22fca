import assert from "node:assert/strict";
import { after, test } from "node:test";
import { InsiDB, InsiDBError } from "insidb";
import { Cluster, until } from "./cluster.js";
import { collect } from "./iteration.js";

const cluster = await Cluster.start();
after(() => cluster.stop());

const HOUR = 3_600_000;
const MIB = 1 << 20;
const BYTES = Uint8Array.of(0, 255, 128, 10);

for (const name of ["values", "cache"] as const) {
  const fresh = async () => (await cluster.tenant()).db[name];

  test(`${name}: set, get and delete`, async () => {
    const store = await fresh();
    assert.deepEqual([await store.get("k"), await store.getBytes("k"), await store.entry("k")], [null, null, null]);
    const revision = await store.set("k", "42");
    assert.equal(await store.get("k"), "42");
    assert.equal(await store.get("k", { stale: true }), "42");
    assert.deepEqual(await store.getMany(["missing", "k"]), [null, { key: "k", value: "42", revision }]);
    assert.deepEqual(await store.getMany([]), []);
    await store.delete("k");
    await store.delete("k");
    assert.equal(await store.get("k"), null);
  });

  test(`${name}: Redis commands work on collections`, async () => {
    const store = await fresh();
    assert.deepEqual(
      await store.transaction([
        ["HSET", "h", "a", 1, "b", BYTES],
        ["SET", "v", "OK"],
      ]),
      [2, "OK"],
    );
    const [fields, wrong, values] = await store.pipeline([
      ["HGETALL", "h"],
      ["LLEN", "h"],
      ["MGET", "v", "none"],
    ]);
    assert.deepEqual(
      [fields, values],
      [
        ["a", "1", "b", BYTES],
        ["OK", null],
      ],
    );
    assert(wrong instanceof InsiDBError && wrong.message.startsWith("WRONGTYPE"));
    await assert.rejects(store.transaction([["DEL", "h"], ["NOPE"]]), { code: "command_failed" });
    await assert.rejects(store.getBytes("h"), { code: "wrong_type" });
  });

  test(`${name}: a write whose condition fails changes nothing`, async () => {
    const store = await fresh();
    assert.equal(await store.cas("k", "", "b"), null);
    const first = await store.setnx("k", "a");
    assert(first);
    assert.equal(await store.setnx("k", "x"), null);
    assert.equal(await store.cas("k", "other", "x"), null);
    await assert.rejects(store.set("k", "x", { ifRevision: 0 }), { code: "revision_differs", isRetrySafe: false });
    await assert.rejects(store.set("k", "x", { ifValue: "" }), { code: "value_differs" });
    await assert.rejects(store.delete("k", { ifValue: "other" }), { code: "value_differs" });
    await assert.rejects(store.touch("k", 1, { ifRevision: first + 1 }), { code: "revision_differs" });
    assert.deepEqual(await store.entry("k"), { key: "k", value: "a", revision: first });
    assert.equal(await store.set("k", "b", { ifRevision: first }), first + 1);
    assert.equal(await store.cas("k", "b", "c"), first + 2);
    await store.delete("k", { ifValue: "c" });
    assert.equal(await store.get("k"), null);
  });

  test(`${name}: expiry`, async () => {
    const store = await fresh();
    const ttl = async () => (await store.entry("k"))?.ttlMs;
    assert.equal(await store.touch("k", HOUR), false);
    await store.set("k", "a", { ttlMs: HOUR });
    await store.set("k", "b", { keepTtl: true });
    assert(await ttl());
    assert.equal(await store.touch("k", null), true);
    assert.equal(await ttl(), undefined);
    await store.touch("k", 1);
    await until("the key to expire", async () => (await store.get("k")) === null);
  });

  test(`${name}: bytes`, async () => {
    const store = await fresh();
    await store.set("k", BYTES);
    assert.deepEqual(await store.getBytes("k"), BYTES);
    assert.deepEqual((await collect(store.entries()))[0]?.value, BYTES);
    await assert.rejects(store.get("k"), { code: "not_text", message: /getBytes/ });
    assert(await store.cas("k", BYTES, BYTES.subarray(1, 3)));
    assert(await store.set("k", Buffer.from("é"), { ifValue: Uint8Array.of(255, 128) }));
    assert.equal(await store.get("k"), "é");
    assert.deepEqual(await store.getBytes("k"), Uint8Array.of(0xc3, 0xa9));
  });

  test(`${name}: odd text and odd sizes`, async () => {
    const store = await fresh();
    for (const text of [
      " ",
      "a+b&c=%2F#?",
      '\0\r\n"\\',
      "\uFEFFbom",
      "😀\u2028",
      "__proto__",
      "null",
      "k".repeat(MIB),
    ]) {
      await store.set(text, text);
      assert((await store.get(text)) === text, JSON.stringify(text.slice(0, 20)));
    }
    for (const size of [0, 1, 2, 8191, 8193, MIB]) {
      const bytes = Uint8Array.from({ length: size }, (_, at) => 255 - (at % 251));
      await store.set("bytes", bytes);
      assert.deepEqual(await store.getBytes("bytes"), bytes);
    }
    await store.set("empty", "");
    assert.equal(await store.get("empty"), "");
    await assert.rejects(store.set("k", "v".repeat(MIB + 1)), {
      code: "value_too_large",
      status: 400,
      isRetrySafe: false,
    });
    await assert.rejects(store.set("k".repeat(MIB + 1), "v"), { code: "key_too_large" });
  });

  test(`${name}: a batch applies all its writes or none`, async () => {
    const store = await fresh();
    const results = await store.batch([
      { op: "setnx", key: "a", value: "1" },
      { op: "cas", key: "a", oldValue: "1", newValue: BYTES },
      { op: "check", key: "a", ifValue: BYTES },
      { op: "touch", key: "a", ttlMs: HOUR },
    ]);
    assert.equal(results[1]?.revision, (await store.entry("a"))?.revision);
    assert.deepEqual(results[2], {});
    const failing = store.batch([
      { op: "delete", key: "a" },
      { op: "check", key: "b", ifRevision: 7 },
    ]);
    await assert.rejects(failing, { code: "revision_differs", failedWrite: 1, isRetrySafe: false });
    assert.deepEqual(await store.getBytes("a"), BYTES);
  });

  test(`${name}: keys, entries, list and clear span pages`, async () => {
    const store = await fresh();
    const keys = Array.from({ length: 1001 }, (_, at) => `p/${String(at).padStart(4, "0")}`);
    for (const part of [keys.slice(0, 1000), [...keys.slice(1000), "q"]]) {
      await store.batch(part.map((key) => ({ op: "set", key, value: key })));
    }
    assert.deepEqual(await collect(store.keys("p/")), keys);
    assert.deepEqual(await collect(store.keys("none/")), []);
    const last = await collect(store.entries("p/", { after: "p/0995", pageSize: 2 }));
    assert.deepEqual(
      last.map((entry) => entry.value),
      keys.slice(996),
    );
    const page = await store.list("", { delimiter: "/" });
    assert.deepEqual(
      [page.folders, page.keys.map(({ key, size }) => [key, size]), page.next],
      [["p/"], [["q", 1]], undefined],
    );
    assert.equal(await store.clear("p/"), 1001);
    assert.deepEqual(await collect(store.keys()), ["q"]);
  });
}

test("the stores are separate", async () => {
  const { db } = await cluster.tenant();
  await db.values.set("k", "durable");
  assert.equal(await db.cache.get("k"), null);
});

test("bump is exact over 64 bits", async () => {
  const { values } = (await cluster.tenant()).db;
  assert.equal(await values.bump("n"), 1n);
  assert.equal(await values.bump("n", -5), 0n);
  await assert.rejects(values.bump("n", 1, { ifValue: "9" }), { code: "value_differs" });
  assert.equal((await values.batch([{ op: "bump", key: "n" }]))[0]?.sum, 1n);
  assert.equal(await values.bump("n", 2n ** 63n - 2n), 2n ** 63n - 1n);
  await assert.rejects(values.bump("n"), { code: "sum_out_of_range" });
  await values.bump("window", 1, { ttlMs: HOUR });
  assert((await values.entry("window"))?.ttlMs);
});

test("numbered databases are apart", async () => {
  const { db, key } = await cluster.tenant();
  await cluster.admin("/limits/set", { api_key: key, limits: { databases: 4, cache_databases: [3] } });
  assert.deepEqual((await db.limits()).max_limits.cache_databases, [3]);
  for (const number of [0, 1, 2, 3]) await db.database(number).set("key", String(number));
  assert.deepEqual(await db.database(3).pipeline([["GET", "key"]]), ["3"]);
  assert.deepEqual([await db.values.get("key"), await db.cache.get("key")], ["0", null]);
  assert.deepEqual([await db.database(2).clear("k"), await db.database(1).get("key")], [1, "1"]);
  await assert.rejects(db.database(4).get("key"), { code: "invalid_parameter" });
  assert.throws(() => db.database(1.5), { code: "invalid_argument" });
});

test("ping, limits and stats", async () => {
  const { db, key } = await cluster.tenant();
  await cluster.admin("/limits/set", { api_key: key, limits: { patience_ms: 5000 } });
  assert.equal((await db.limits()).max_limits.patience_ms, 5000);
  await db.values.set("key", "value");
  assert.equal((await db.ping()).entity, "test");
  assert.deepEqual((await db.limits()).usage, { bytes_on_disk: 8, bytes_in_memory: 0 });
  await until("the write to be counted", async () => (await db.stats()).total.requests >= 1);
  assert.equal((await db.stats(2)).minutes.length, 2);
});

test("refusals have a code, and say whether a retry is safe", async () => {
  const { db, key } = await cluster.tenant();
  await assert.rejects(new InsiDB(cluster.urls, "insi_wrong").ping(), {
    code: "unauthorized",
    status: 401,
    requestId: /./,
  });
  await cluster.admin("/limits/set", { api_key: key, limits: { bytes_on_disk: 4 } });
  await assert.rejects(db.values.set("key", "value"), {
    name: "InsiDBError",
    code: "disk_quota_exceeded",
    isRetrySafe: false,
  });
  await cluster.admin("/limits/set", { api_key: key, limits: { rate_per_second_data_limit: 1 } });
  const exhaust = until("the rate limit", () =>
    Promise.all([db.values.get("a"), db.values.get("b")]).then(() => false),
  );
  await assert.rejects(exhaust, { code: "rate_limited", isRetrySafe: true, retryAfterMs: 1000 });
  await cluster.admin("/limits/set", { api_key: key, limits: { rate_per_second_data_limit: 0 } });
  await assert.rejects(db.values.get("k"), { code: "rate_limited", isRetrySafe: false });
});

test("the 404 of a wrong URL is not a missing key", async () => {
  for (const url of [`${cluster.first.url}/wrong`, cluster.first.adminUrl]) {
    const { values } = new InsiDB(url, cluster.rootKey);
    for (const call of [
      () => values.get("k"),
      () => values.touch("k", 1),
      () => values.delete("k"),
      () => values.watch(),
    ]) {
      await assert.rejects(call, { code: "route_not_found" });
    }
  }
});

test("a URL may end with a slash or the base path, and a list may have commas", async () => {
  const { url } = cluster.first;
  for (const urls of [`${url}/`, `${url}/db/api/v1/`, `${url}, ${url}`]) {
    assert.equal((await new InsiDB(urls, `${cluster.rootKey}\n`).ping()).status, "ok");
  }
});

test("wrong input is refused, and changes nothing", async () => {
  const { values } = (await cluster.tenant()).db;
  await values.set("k", "v", { ttlMs: HOUR });
  const before = await values.entry("k");
  /** Passes what the types forbid, as JavaScript can. */
  const wrong = (value: unknown) => value as never;
  const calls: [() => Promise<unknown>, string, RegExp][] = [
    [() => values.get(wrong(7)), "invalid_argument", /key must be a string/],
    [() => values.getMany(wrong("k")), "invalid_argument", /array/],
    [() => values.set("k", wrong({ a: 1 })), "invalid_argument", /JSON.stringify/],
    [() => values.set("k", wrong(undefined)), "invalid_argument", /value must be/],
    [() => values.set("k", "\uD83D"), "invalid_argument", /surrogate/],
    [() => values.set("k", "x", wrong({ ttl: 5 })), "invalid_argument", /"ttl". Did you mean "ttlMs"/],
    [() => values.set("k", "x", wrong(new Map([["ttlMs", 5]]))), "invalid_argument", /options must be an object/],
    [() => values.delete("k", wrong(Object.create({ ifValue: "v" }))), "invalid_argument", /must be an object/],
    [() => values.delete("k", { ifRevision: wrong(null) }), "invalid_argument", /ifRevision must be a number/],
    [() => values.get("k", { stale: wrong("false") }), "invalid_argument", /stale must be a boolean/],
    [() => values.transaction([["DEL", "k"]], { idempotencyKey: "a\nb" }), "invalid_argument", /printable ASCII/],
    [() => values.transaction([["DEL", "k"]], { idempotencyKey: wrong(null) }), "invalid_argument", /a string/],
    [() => values.set("k", "x", { ttlMs: 5 }, ...(wrong([{ ifRevision: 1 }]) as [])), "invalid_argument", /one object/],
    [() => values.set("k", "x", wrong(5)), "invalid_argument", /options must be an object/],
    [() => values.setnx("k", "x", wrong({ ifValue: "v" })), "invalid_argument", /ifValue/],
    [() => values.delete("k", { ifValue: wrong(null) }), "invalid_argument", /ifValue must be/],
    [() => values.touch("k", NaN), "invalid_argument", /finite/],
    [() => values.bump("k", 0.5), "invalid_argument", /integer/],
    [() => values.bump("k", 2 ** 53), "invalid_argument", /bigint/],
    [() => values.batch([wrong({ op: "put", key: "k" })]), "invalid_argument", /op must be/],
    [() => values.batch([wrong({ op: "delete", key: "k", if_value: "x" })]), "invalid_argument", /mean "ifValue"/],
    [() => values.clear(wrong(undefined)), "invalid_argument", /prefix/],
    [() => values.watch("p".repeat(70_000)), "invalid_argument", /too long/],
    [() => values.lock("l", { waitMs: NaN }), "invalid_argument", /waitMs/],
    [() => values.set("", "x"), "key_empty", /empty/],
    [() => values.set("k", "x", { ttlMs: 0 }), "invalid_parameter", /ttl_ms/],
    [() => values.bump("k"), "not_an_integer", /integer/],
    [() => values.clear(""), "invalid_parameter", /prefix/],
    [() => values.list("", { pageSize: 1001 }), "invalid_parameter", /limit/],
  ];
  for (const [call, code, message] of calls)
    await assert.rejects(call, { code, message, isRetrySafe: false }, String(call));
  await assert.rejects(values.touch("k", wrong(undefined)), { status: 400, message: /ttl_ms/ });
  const entry = await values.entry("k");
  assert(entry?.ttlMs);
  assert.equal(entry.revision, before?.revision);
});

test("every method refuses an option that it would not honour", async () => {
  const db = new InsiDB(cluster.first.url, (await cluster.tenant()).key);
  const lock = await db.values.lock("lock");
  const deletion = [["DEL", "k"]];
  // The arguments before the options. A new method needs an entry.
  const methods: Record<string, unknown[]> = {
    ...{ get: ["k"], getBytes: ["k"], entry: ["k"], getMany: [["k"]], keys: ["k"], entries: ["k"], list: ["k"] },
    ...{ set: ["k", "1"], setnx: ["k", "1"], cas: ["k", "1", "2"], delete: ["k"], touch: ["k", 1], bump: ["k", 1] },
    ...{ batch: [[{ op: "delete", key: "k" }]], pipeline: [deletion], transaction: [deletion], clear: ["k"] },
    ...{ watch: ["k"], mirror: ["k"], lock: ["k"], release: [], database: [0], ping: [], limits: [], stats: [1] },
  };
  for (const target of [db, db.values, db.cache, lock]) {
    for (const name of Object.getOwnPropertyNames(Object.getPrototypeOf(target))) {
      if (["constructor", "write", "isHeld", "signal"].includes(name)) continue;
      const call = async () => {
        const method = Reflect.get(target, name) as (...args: unknown[]) => Partial<AsyncIterator<unknown>>;
        const result = method.call(target, ...(methods[name] ?? assert.fail(name)), { dryRun: true });
        return await (result.next?.() ?? result);
      };
      await assert.rejects(call, { code: "invalid_argument", message: /no option/ }, name);
    }
  }
  assert.equal(await lock.release(), true);
  assert.throws(() => new InsiDB(cluster.first.url, "key", { timeout: 5 } as never), { message: /mean "timeoutMs"/ });
  await assert.rejects(db.values.batch([], { idempotency_key: "1" } as never), { message: /mean "idempotencyKey"/ });
});

test("calls with the same idempotency key are applied once", async () => {
  const { values } = new InsiDB(cluster.first.url, (await cluster.tenant()).key);
  for (let delivery = 0; delivery < 2; delivery++) {
    assert.equal(await values.bump("n", 1, { idempotencyKey: "payment 1" }), 1n);
    assert.equal((await values.batch([{ op: "bump", key: "n" }], { idempotencyKey: "payment 2" }))[0]?.sum, 2n);
    assert.deepEqual(await values.pipeline([["INCR", "n"]], { idempotencyKey: "payment 3" }), [3]);
    assert.deepEqual(await values.transaction([["INCR", "n"]], { idempotencyKey: "payment 4" }), [4]);
  }
  assert.equal(await values.get("n"), "4");
});

test("an integer reply is never rounded", async () => {
  const { values } = new InsiDB(cluster.first.url, (await cluster.tenant()).key);
  const [safe, unsafe] = [Number.MAX_SAFE_INTEGER, 2n ** 53n + 1n];
  const sums = await values.pipeline([
    ["INCRBY", "n", safe],
    ["INCRBY", "n", 2],
    ["DECRBY", "m", unsafe],
    ["BITFIELD", "bits", "INCRBY", "i64", 0, unsafe],
    ["EVAL", `return redis.error_reply('ERR "${unsafe}')`, 0],
  ]);
  assert.deepEqual(sums, [safe, unsafe, -unsafe, [unsafe], new InsiDBError("command_failed", `ERR "${unsafe}`)]);
});

test("a wrong URL or API key is refused without being shown", () => {
  const { url } = cluster.first;
  const refusal = { code: "invalid_argument", message: /^(?!.*secret)/s };
  for (const urls of [
    undefined,
    "",
    [],
    new URL(url).host,
    "insi_secret",
    url.replace("//", "//me:secret@"),
    `${url}?secret`,
  ]) {
    assert.throws(() => new InsiDB(urls, "key"), refusal);
  }
  for (const key of [undefined, "", "secret\nkey", "secreté"]) assert.throws(() => new InsiDB(url, key), refusal);
  assert.throws(() => new InsiDB(url, "key", { triesMax: 0 }), refusal);
});
