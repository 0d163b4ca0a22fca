// The everyday jobs by name. Each gets a URL and a prefix for its keys, and throws when a result is wrong.

import * as bullmq from "./bullmq.mjs";
import * as express from "./express.mjs";
import * as ioredis from "./ioredis.mjs";
import * as nodeRedis from "./node-redis.mjs";
import * as rateLimiterFlexible from "./rate-limiter-flexible.mjs";
import * as redlock from "./redlock.mjs";

export const JOBS = {
  "ioredis-values": ioredis.values,
  "ioredis-pipeline": ioredis.pipeline,
  "ioredis-transaction": ioredis.transaction,
  "ioredis-scan": ioredis.scan,
  "ioredis-script": ioredis.script,
  "node-redis-values": nodeRedis.values,
  "node-redis-transaction": nodeRedis.transaction,
  "node-redis-scan": nodeRedis.scan,
  "node-redis-script": nodeRedis.script,
  "connect-redis": express.sessions,
  "rate-limit-redis": express.rateLimit,
  "redlock-4": redlock.version4,
  "redlock-5": redlock.version5,
  "rate-limiter-flexible-ioredis": rateLimiterFlexible.withIoredis,
  "rate-limiter-flexible-node-redis": rateLimiterFlexible.withNodeRedis,
  "bullmq-large-result": bullmq.largeResult,
};
