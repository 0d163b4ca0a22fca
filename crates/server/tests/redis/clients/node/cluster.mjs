// Writes through a cluster client that knows one address, until its standard input ends. See README.md.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { GlideClusterClient } from "@valkey/valkey-glide";
import { Queue, Worker } from "bullmq";
import { Cluster } from "ioredis";
import { RateLimiterValkeyGlide } from "rate-limiter-flexible";
import { createCluster } from "redis";

const PATIENCE_MS = 60_000;
const { hostname: host, port, password } = new URL(process.env.REDIS_URL);
const report = (error) => console.error(process.argv[2], error.message);
const connectGlide = () =>
  GlideClusterClient.createClient({
    addresses: [{ host, port: Number(port) }],
    credentials: { password },
    requestTimeout: PATIENCE_MS,
    advancedConfiguration: { connectionTimeout: PATIENCE_MS },
  });

async function until(what, condition) {
  const deadline = Date.now() + PATIENCE_MS;
  while (!(await condition())) {
    assert(Date.now() < deadline, `timed out waiting for ${what}`);
    await sleep(10);
  }
}

const onKeys = (client) => ({
  write: (number) => client.set(`key:${number}`, "v"),
  has: (number) => client.get(`key:${number}`),
});

/** Each library has a write, and a check that the write has lasted. */
const libraries = {
  async ioredis() {
    const connection = new Cluster([{ host, port }], { redisOptions: { password, maxRetriesPerRequest: null } });
    const [queue, ran] = [new Queue("{jobs}", { connection }), new Set()];
    const worker = new Worker("{jobs}", async (job) => void ran.add(job.data), { connection });
    [connection, queue, worker].forEach((emitter) => emitter.on("error", report));
    let last;
    return {
      async write(number) {
        last = await queue.add("job", number, { jobId: `job${number}` });
      },
      async has(number) {
        await until("the worker", () => ran.has(last.data));
        return queue.getJob(`job${number}`);
      },
    };
  },

  async "node-redis"() {
    const client = createCluster({ rootNodes: [{ socket: { host, port } }], defaults: { password } });
    await client.on("error", report).connect();
    let hasHeard = false;
    await client.sSubscribe("news", () => (hasHeard = true));
    await until("a sharded message", () => client.sPublish("news", "hello").then(() => hasHeard));
    await client.sUnsubscribe("news");
    return onKeys(client);
  },

  glide: async () => onKeys(await connectGlide()),

  /** It keeps its Lua in a library of functions. A second run goes on counting where the first has ended. */
  async limiter() {
    const limiter = new RateLimiterValkeyGlide({ storeClient: await connectGlide(), points: 1e9, duration: 3600 });
    let counted = Number(process.env.COUNTED ?? 0);
    return {
      async write() {
        const { consumedPoints } = await limiter.consume("user");
        assert(consumedPoints > counted, `the count fell from ${counted} to ${consumedPoints}`);
        counted = consumedPoints;
      },
      has: async () => (await limiter.get("user")).consumedPoints >= counted,
    };
  },
};

const { write, has } = await libraries[process.argv[2]]();
const acknowledged = [];
let hasEnded = false;
process.stdin.on("end", () => (hasEnded = true)).resume();
for (let number = 0; !hasEnded; number++) {
  try {
    await write(number);
    acknowledged.push(number);
    console.log("done");
  } catch (error) {
    if (error instanceof assert.AssertionError) throw error;
    report(error);
  }
  await sleep(20);
}
for (const number of acknowledged) assert(await has(number), `write ${number} is lost`);
process.exit(0);
