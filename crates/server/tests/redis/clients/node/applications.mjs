// Uses what applications need beyond two databases and small values, round after round, until its standard input ends.
// See README.md.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { createShardedAdapter } from "@socket.io/redis-adapter";
import { Queue, QueueEvents, Worker } from "bullmq";
import { Redis } from "ioredis";
import { Server } from "socket.io";
import { io } from "socket.io-client";

const PATIENCE_MS = 60_000;
const connect = (db) => new Redis(process.env.REDIS_URL.replace(/\d+$/, db), { maxRetriesPerRequest: null });

async function until(what, condition) {
  const deadline = Date.now() + PATIENCE_MS;
  while (!(await condition())) {
    assert(Date.now() < deadline, `timed out waiting for ${what}`);
    await sleep(10);
  }
}

/** Each job has a result of 10 MB, which also goes through the stream of events. */
async function largeResults() {
  const options = { connection: connect(3) };
  const queue = new Queue("large", options);
  const events = new QueueEvents("large", { ...options, lastEventId: "0" });
  const worker = new Worker("large", async (job) => job.data.repeat(10_000_000 / job.data.length), options);
  await events.waitUntilReady();
  return async () => {
    const text = randomUUID().slice(0, 10);
    const job = await queue.add("echo", text, { removeOnComplete: 3 });
    const ended = new AbortController();
    const failure = once(worker, "error", { signal: ended.signal }).then(([error]) => Promise.reject(error));
    const result = await Promise.race([job.waitUntilFinished(events), failure]).finally(() => ended.abort());
    assert(result === text.repeat(1_000_000));
    await options.connection.xtrim("bull:large:events", "MAXLEN", 0);
    await sleep(500);
  };
}

/** A producer fills the tenant's quota, and only then a worker starts. */
function fullQuota() {
  const options = { connection: connect(4) };
  const queue = new Queue("full", { ...options, defaultJobOptions: { removeOnComplete: true } });
  return async () => {
    let waiting = 0;
    const fill = async () => {
      for (;;) waiting += Boolean(await queue.add("job", "x".repeat(2000)));
    };
    await assert.rejects(fill, /OOM/);
    assert(waiting > 20, `the quota was full after ${waiting} jobs`);
    const worker = new Worker("full", async () => void waiting--, options);
    await until("the backlog", async () => waiting === 0 && (await queue.count()) === 0);
    await worker.close();
    await options.connection.del("bull:full:events");
  };
}

async function shardedAdapter() {
  const [one, other] = await Promise.all(
    [0, 1].map(async () => {
      const http = createServer();
      const server = new Server(http, { adapter: createShardedAdapter(connect(0), connect(0)) });
      server.on("connection", (socket) => socket.join("room"));
      await once(http.listen(0, "127.0.0.1"), "listening");
      return { server, client: io(`http://127.0.0.1:${http.address().port}`, { transports: ["websocket"] }) };
    }),
  );
  let heard;
  other.client.on("greeting", (text) => (heard = text));
  return async () => {
    const text = randomUUID();
    // A subscriber hears nothing while it connects again.
    await until("a greeting", () => one.server.to("room").emit("greeting", text) && heard === text);
  };
}

/** A client-side cache over RESP2, which starts anew whenever it loses a connection. */
function redirectedCache() {
  const writer = connect(5);
  let client;
  async function open() {
    const options = { protocol: 2, retryStrategy: null };
    const [listener, reader] = [0, 1].map(() => new Redis(process.env.REDIS_URL.replace(/\d+$/, 5), options));
    const opened = { reader, cache: new Map() };
    listener.on("messageBuffer", (_channel, keys) => (keys ? opened.cache.delete(String(keys)) : opened.cache.clear()));
    for (const connection of [listener, reader]) connection.on("end", () => client === opened && (client = undefined));
    const id = await listener.client("ID");
    await listener.subscribe("__redis__:invalidate");
    await reader.client("TRACKING", "ON", "REDIRECT", id, "NOLOOP");
    return opened;
  }
  async function get(key) {
    const { reader, cache } = (client ??= await open());
    if (!cache.has(key)) cache.set(key, reader.get(key));
    return cache.get(key);
  }
  return async () => {
    const value = randomUUID();
    await get("setting");
    await writer.set("setting", value);
    await until("an invalidation", async () => (await get("setting")) === value);
  };
}

process.stdin.on("end", () => process.exit()).resume();
const work = await { largeResults, fullQuota, shardedAdapter, redirectedCache }[process.argv[2]]();
for (;;) {
  try {
    await work();
    console.log("done");
  } catch (error) {
    // On a busy machine, any script can miss its time limit.
    if (!/took too long/.test(error.message)) throw error;
    console.error(`disturbed: ${error.message}`);
  }
  await sleep(50);
}
