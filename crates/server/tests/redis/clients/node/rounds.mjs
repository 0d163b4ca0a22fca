// Uses Upstash's libraries with their default settings, round after round, until its standard input ends. See README.md.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { Ratelimit } from "@upstash/ratelimit";
import { Redis } from "@upstash/redis";

const redis = Redis.fromEnv();
const limiters = [Ratelimit.slidingWindow(3, "365 d"), Ratelimit.fixedWindow(3, "365 d"), Ratelimit.tokenBucket(3, "365 d", 3)];

async function work(name) {
  await redis.hset(name, { user: { id: 7, name: "Zoë" }, status: "OK" });
  assert.deepEqual(await redis.hgetall(name), { user: { id: 7, name: "Zoë" }, status: "OK" });
  const replies = await redis.multi().del(name).zadd(name, { score: 1.5, member: "a" }).zscore(name, "a").exec();
  assert.deepEqual(replies, [1, 1, 1.5]);
  for (const [index, limiter] of limiters.entries()) {
    const ratelimit = new Ratelimit({ redis, limiter });
    const results = [];
    for (let hit = 0; hit < 5; hit++) results.push(await ratelimit.limit(`${name}-${index}`));
    // The library admits a request that has no reply after 5 s.
    if (results.some(({ reason }) => reason === "timeout")) throw new Error("a request has timed out");
    assert.deepEqual(results.map(({ success }) => success), [true, true, true, false, false]);
  }
}

process.stdin.on("end", () => process.exit()).resume();
for (;;) {
  try {
    await work(randomUUID());
    console.log("done");
  } catch (error) {
    if (error instanceof assert.AssertionError) throw error;
    console.error(`disturbed: ${error}`);
  }
  await sleep(50);
}
