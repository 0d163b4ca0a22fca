// Writes, subscribes and works off a queue with ioredis, node-redis or BullMQ, until it is killed. See README.md.
import { setTimeout as sleep } from "node:timers/promises";

const library = process.argv[2], name = "mymaster";
const { REDIS_URL: url, REDIS_PASSWORD: password, REDIS_SENTINELS, REDIS_TIMEOUTS: hasTimeouts } = process.env;
const sentinels = REDIS_SENTINELS.split(",").map((address) => address.split(":")).map(([host, port]) => ({ host, port: +port }));
const disturbed = (error) => console.log(`disturbed ${error}`);

async function repeat(step, onError = disturbed) {
  for (; ; await sleep(50)) await step().catch(onError);
}

function write(client, send) {
  const step = async () => {
    const number = `${Date.now()}`;
    await client.set(`${library}:${number}`, "1");
    console.log("wrote", number);
    await send(number);
  };
  return repeat(step, (error) => console.log(`error ${error}`));
}

const ioredisOptions = { sentinels, name, password, ...(hasTimeouts && { failoverDetector: true, sentinelCommandTimeout: 1000 }) };

async function ioredis() {
  const { Redis } = await import("ioredis");
  const [writer, subscriber, worker] = [0, 1, 2].map(() => new Redis(url || ioredisOptions).on("error", disturbed));
  await subscriber.on("message", (_, number) => console.log("heard", number)).subscribe(library);
  repeat(async () => {
    for (;;) console.log("took", (await worker.blpop(library, 0))[1]);
  });
  await write(writer, (number) => Promise.all([writer.publish(library, number), writer.rpush(library, number)]));
}

async function nodeRedis() {
  const { createClient, createSentinel } = await import("redis");
  const sentinelClientOptions = hasTimeouts ? { pingInterval: 500, socket: { socketTimeout: 1500 } } : {};
  const options = { name, sentinelRootNodes: sentinels, nodeClientOptions: { password }, sentinelClientOptions };
  const connect = () => (url ? createClient({ url }) : createSentinel(options)).on("error", disturbed).connect();
  const [writer, subscriber, worker] = await Promise.all([0, 1, 2].map(connect));
  await subscriber.subscribe(library, (number) => console.log("heard", number));
  repeat(async () => {
    for (;;) console.log("took", (await worker.blPop(library, 0)).element);
  });
  await write(writer, async (number) => [await writer.publish(library, number), await writer.rPush(library, number)]);
}

async function bullmq() {
  const [{ Queue, Worker }, { Redis }] = [await import("bullmq"), await import("ioredis")];
  const options = { connection: url ? { url } : ioredisOptions };
  new Worker(library, async (job) => console.log("took", job.data), options).on("error", disturbed);
  const queue = new Queue(library, options).on("error", disturbed);
  await write(new Redis(url || ioredisOptions).on("error", disturbed), (number) => queue.add("take", number));
}

await { ioredis, "node-redis": nodeRedis, bullmq }[library]();
