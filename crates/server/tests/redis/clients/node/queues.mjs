// Uses BullMQ on one of three clients, or node-redis with its client-side cache, until its standard input ends. See ../kill_queues.py.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

const BACKLOG_MAX = 4, PAUSE_MS = 100, DELAY_MS = 300, ABANDONED_MS = 2000, STALE_MS = 30_000, CACHED_KEYS = 20;
const [url, library] = [process.env.REDIS_URL, process.argv[2]];
let isRunning = true;
process.stdin.on("end", () => (isRunning = false)).resume();

const say = (event, job) => console.log(event, job);
// A server that has lost writes issues BullMQ's ids again.
const label = (job) => `${job.id}@${job.timestamp}`;

function disturbed(error) {
  if (error instanceof assert.AssertionError) throw error;
  console.error(`${library} is disturbed: ${error}`);
  return sleep(100);
}

async function retry(action) {
  for (;;) {
    try {
      return await action();
    } catch (error) {
      await disturbed(error);
    }
  }
}

/** Returns the job's id, unless the job runs too early. */
async function processJob(job) {
  if (job.name === "retried" && job.attemptsMade === 0) throw new Error("the first attempt fails");
  say("ran", label(job));
  if (job.name === "delayed" && Date.now() < job.timestamp + DELAY_MS) return "before its delay";
  if (job.name === "parent" && Object.keys(await retry(() => job.getChildrenValues())).length !== 2) return "before its children";
  return job.id;
}

/** Ends the locks of abandoned jobs and runs the worker's check for stalled jobs, as a wait of up to 90 s would. */
async function skipLeases(redis, queue, worker) {
  for (const job of await queue.getActive()) {
    // BullMQ fails a job that stalls twice.
    if (!job.stalledCounter && Date.now() > job.processedOn + ABANDONED_MS) await redis.del(queue.toKey(`${job.id}:lock`));
  }
  await redis.del(queue.toKey("stalled-check"));
  await worker.moveStalledJobsToWait();
}

async function bullmq() {
  const [{ FlowProducer, Queue, Worker }, { Redis }] = [await import("bullmq"), await import("ioredis")];
  const connections = {
    bullmq: async () => ({ url }),
    "bullmq-iovalkey": async () => new (await import("iovalkey")).Redis(url, { maxRetriesPerRequest: null }),
    "bullmq-node-redis": async () => (await import("redis")).createClient({ url }).on("error", disturbed).connect(),
  };
  const [queueName, options, jobs] = [library, { connection: await connections[library]() }, []];
  const [queue, flows, worker, redis] = [
    new Queue(queueName, options), new FlowProducer(options), new Worker(queueName, processJob, options), new Redis(url),
  ].map((client) => client.on("error", disturbed));
  worker.on("stalled", (id) => say("reclaimed", id));
  const child = { name: "child", queueName };
  const kinds = [
    async () => [await queue.add("plain", {})],
    async () => [await queue.add("delayed", {}, { delay: DELAY_MS })],
    async () => [await queue.add("retried", {}, { attempts: 2, backoff: 100 })],
    async () => {
      const flow = await flows.add({ name: "parent", queueName, children: [child, child] });
      return [flow, ...flow.children].map(({ job }) => job);
    },
  ];
  for (let round = 0; isRunning; await sleep(PAUSE_MS)) {
    if ((await retry(() => queue.getWaitingCount())) >= BACKLOG_MAX) continue;
    for (const job of (await kinds[round++ % kinds.length]().catch(disturbed)) ?? []) {
      say("enqueued", label(job));
      jobs.push(job);
    }
  }
  while (await retry(() => queue.getJobCountByTypes("waiting", "active", "delayed"))) {
    if (!process.argv.includes("--real-time")) await skipLeases(redis, queue, worker).catch(disturbed);
    await sleep(300);
  }
  while ((await retry(() => queue.getWorkers())).filter((client) => client.addr).length !== 1) await sleep(100);
  for (const { id } of jobs) {
    const job = await retry(() => queue.getJob(id));
    if (job?.returnvalue) assert.equal(job.returnvalue, id);
    else console.error(`bullmq has not finished ${id}: ${JSON.stringify(job)}`);
    if (job) say(job.returnvalue ? "finished" : "stuck", label(job));
  }
}

/** Here a job is the change of a cached key. No key changes twice, so nothing makes up for a missed invalidation. */
async function cache() {
  const { createClient } = await import("redis");
  const connect = (options) => createClient({ url, ...options }).on("error", disturbed).connect();
  const [writer, reader] = [await connect({}), await connect({ RESP: 3, clientSideCache: {} })];
  const [read, hits] = [(client, key) => retry(() => client.get(key)), () => reader.clientSideCache.stats().hitCount];
  const keys = [];
  // The last round must have a hit, which shows that the cache is in use after the failover.
  for (let hasHit = false; isRunning || !hasHit; await sleep(PAUSE_MS)) {
    const [key, later] = [`cached:${keys.length}`, `cached:${keys.length + CACHED_KEYS}`];
    await retry(() => writer.set(later, "old"));
    await read(reader, later);
    const before = hits();
    await read(reader, key);
    hasHit = hits() > before;
    await retry(() => writer.set(key, "new"));
    say("enqueued", key);
    keys.push(key);
    for (const start = Date.now(); (await read(writer, key)) !== (await read(reader, key)); await sleep(5)) {
      assert.ok(Date.now() < start + STALE_MS, `${key} stays stale`);
    }
    say("ran", key);
  }
  for (const key of keys) if ((await read(reader, key)) === "new") say("finished", key);
}

await (library.startsWith("bullmq") ? bullmq() : cache());
process.stdout.write("", () => process.exit());
