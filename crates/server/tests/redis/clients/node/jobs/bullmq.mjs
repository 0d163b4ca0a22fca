// BullMQ moves a job and stores its result in one script. ../queues.mjs has its other work.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

import { FlowProducer, Worker } from "bullmq";

import { withIoredis } from "./connect.mjs";

const PATIENCE_MS = 60_000;

/** A job whose result exceeds `max_value_size` fails, and so does its parent. Redis takes that result. */
export async function largeResult(url, prefix) {
  const isRefused = await withIoredis(url, async (client) => (await client.info()).includes("insidb_"));
  const [queueName, options] = ["reports", { connection: { url }, prefix }];
  const [flows, worker] = [new FlowProducer(options), new Worker(queueName, async ({ data }) => "x".repeat(data.bytes), options)];
  try {
    const child = { name: "child", queueName, data: { bytes: 2_000_000 }, opts: { failParentOnFailure: true } };
    const flow = await flows.add({ name: "parent", queueName, data: { bytes: 1 }, children: [child] });
    const states = () => Promise.all([flow.children[0].job.getState(), flow.job.getState()]);
    const until = Date.now() + PATIENCE_MS;
    while (Date.now() < until && !["completed", "failed"].includes((await states())[1])) await sleep(20);
    assert.deepEqual(await states(), Array(2).fill(isRefused ? "failed" : "completed"));
    const reason = await withIoredis(url, (client) => client.hget(worker.toKey(flow.children[0].job.id), "failedReason"));
    assert.equal(/max_value_size/.test(reason), isRefused, reason);
  } finally {
    await Promise.all([worker.close(), flows.close()]);
  }
}
