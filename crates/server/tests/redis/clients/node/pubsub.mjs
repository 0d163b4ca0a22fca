#!/usr/bin/env node
// Publishes and subscribes through different nodes, with ioredis and with socket.io's Redis adapter.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";

import { createAdapter } from "@socket.io/redis-adapter";
import { Redis } from "ioredis";
import { Server } from "socket.io";
import { io as connect } from "socket.io-client";

const PATIENCE_MS = 60_000;
const MESSAGES = 100;

async function until(condition) {
  while (!(await condition())) await sleep(10);
}

async function ioredisSubscribers(urls) {
  const heard = await Promise.all(
    urls.map(async (url) => {
      const [subscriber, payloads] = [new Redis(url), []];
      subscriber.on("message", (_channel, payload) => payloads.push(payload));
      subscriber.on("pmessage", (_pattern, channel, payload) => payloads.push(`${channel} ${payload}`));
      await subscriber.subscribe("ioredis:news");
      await subscriber.psubscribe("ioredis:log:*");
      return payloads;
    }),
  );
  const publisher = new Redis(urls[0]);
  const numbers = Array.from({ length: MESSAGES }, (_, number) => String(number));
  await Promise.all(numbers.map((number) => publisher.publish("ioredis:news", number)));
  await publisher.multi().set("ioredis:done", 1, "EX", 60).publish("ioredis:log:a", "done").exec();
  for (const payloads of heard) {
    await until(() => payloads.length > MESSAGES);
    assert.deepEqual(payloads, [...numbers, "ioredis:log:a done"]);
  }
}

/** Starts a socket.io server whose adapter uses the node at `url`, and connects one client to it. */
async function serverWithClient(url) {
  const [http, publisher] = [createServer(), new Redis(url)];
  const subscriber = publisher.duplicate();
  const server = new Server(http, { adapter: createAdapter(publisher, subscriber, { requestsTimeout: PATIENCE_MS }) });
  server.on("connection", (socket) => socket.join("room"));
  // The adapter does not wait for its subscriptions. This reply follows theirs.
  await subscriber.ping();
  await once(http.listen(0, "127.0.0.1"), "listening");
  const client = connect(`http://127.0.0.1:${http.address().port}`, { transports: ["websocket"] });
  await new Promise((resolve) => client.once("connect", resolve));
  return { server, client };
}

async function socketIo(urls) {
  const [one, other] = await Promise.all([urls[0], urls.at(-1)].map(serverWithClient));
  // The adapter counts the servers with PUBSUB NUMSUB, and waits for so many answers.
  await until(async () => (await one.server.of("/").adapter.serverCount()) === 2);
  const greeting = new Promise((resolve) => other.client.once("greeting", resolve));
  one.server.to("room").emit("greeting", Buffer.from([0, 255]));
  assert.deepEqual([...(await greeting)], [0, 255]);
  const sockets = await other.server.in("room").fetchSockets();
  assert.deepEqual(sockets.map((socket) => socket.id).sort(), [one.client.id, other.client.id].sort());
  other.server.on("question", (answer) => answer("other"));
  assert.deepEqual(await one.server.serverSideEmitWithAck("question"), ["other"]);
}

const urls = parseArgs({ options: { url: { type: "string", multiple: true } } }).values.url;
if (!urls) {
  console.error("usage: pubsub.mjs --url redis://:API_KEY@127.0.0.1:6380/0 --url …");
  process.exit(2);
}
for (const job of [ioredisSubscribers, socketIo]) {
  const late = sleep(PATIENCE_MS).then(() => assert.fail(`${job.name} has not ended within ${PATIENCE_MS} ms`));
  await Promise.race([job(urls), late]);
  console.log(`ok   ${job.name}`);
}
// The servers and connections would keep the process alive.
process.exit(0);
