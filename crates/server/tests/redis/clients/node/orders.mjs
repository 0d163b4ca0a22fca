// Takes orders with BullMQ until it is killed, for deploy/checks/life.sh. Its arguments are a URL, and a word that makes its ids unique.
// It prints `stored ID` and `added ID` for each acknowledged key and job, and `done ID` for each job that it has worked on.

import { setTimeout as sleep } from "node:timers/promises";

import { Queue, Worker } from "bullmq";
import Redis from "ioredis";

const [url, series] = process.argv.slice(2);
const options = { connection: { url }, lockDuration: 2_000, stalledInterval: 1_000, maxStalledCount: 1_000, runRetryDelay: 500 };
const [client, queue] = [new Redis(url), new Queue("orders", options)];
const worker = new Worker("orders", async ({ id }) => console.log(`done ${id}`), options);
const report = (error) => console.log(`failed ${error.message}`);
for (const emitter of [client, queue, worker]) emitter.on("error", report);

for (let number = 0; ; number++) {
  const id = `${series}-${number}`;
  try {
    await client.set(`order:${id}`, "paid");
    console.log(`stored ${id}`);
    await queue.add("order", {}, { jobId: id, removeOnComplete: true });
    console.log(`added ${id}`);
  } catch (error) {
    report(error);
  }
  await sleep(50);
}
