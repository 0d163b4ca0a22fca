// Fills a cluster with the tenants, keys and traffic of an imaginary company.
import { setTimeout as sleep } from "node:timers/promises";
import { until } from "../tests/cluster.js";

const [KIB, MIB] = [2 ** 10, 2 ** 20];
const HOUR_MS = 3_600_000;

/** Name, quotas in MiB, the shares of them in use, rate limit, and requests a second. */
const TENANTS = [
  ["storefront", 16, 8, 0.42, 0.27, 2000, 9],
  ["search-indexer", 8, 4, 0.86, 0.1, 2, 6],
  ["checkout", 8, 4, 0.18, 0.55, 1000, 4],
  ["analytics", 4, 2, 0.98, 0, 500, 2],
  ["notifications", 4, 4, 0.07, 0.33, 500, 1.5],
  ["feature-flags", 1, 1, 0.03, 0, 5000, 0.7],
  ["staging", 1024, 250, 0, 0, 100, 0],
];

const CHECKOUT = {
  currency: "EUR",
  payment_methods: ["card", "sepa", "invoice"],
  free_shipping_from: 49.9,
  express: { enabled: true, cutoff: "14:00" },
};

async function fillShop(shop) {
  await shop.set("config/checkout", JSON.stringify(CHECKOUT));
  await shop.set("config/banner", "Free shipping until Sunday", { ttl_ms: 53 * HOUR_MS });
  await shop.set("config/maintenance", "false");
  await shop.set("config/sale", JSON.stringify({ percent: 20, code: "WINTER" }), { ttl_ms: 6 * HOUR_MS });
  await shop.call("vs", {
    key: "config/logo.png",
    value_base64: Buffer.alloc(9000, "\x89PNG\r\n\x1a\n\0", "latin1").toString("base64"),
  });
  await shop.set("config/tax-rates", JSON.stringify({ de: 19, fr: 20, nl: 21 }));
  for (const key of ["config/locales/de", "config/locales/en", "config/shipping/zones"]) await shop.set(key, "{}");
  await shop.fill(300, (i) => ({
    key: `orders/${10_400 + i}`,
    value: JSON.stringify({ items: 1 + (i % 4), paid: true }),
  }));
}

const NAMES = ["Ada", "Grace", "Alan", "Edsger", "Barbara", "Donald", "Margaret"];

/** The keys of a typical Redis application, of every type. */
async function fillRedis(shop) {
  const times = (length, commandsAt) =>
    Array.from({ length }, (_, i) => commandsAt(i + 1, NAMES[i % NAMES.length])).flat();
  const email = (id, name) => `${name.toLowerCase()}${id}@example.com`;
  const users = times(1500, (id, name) => [
    [
      "HSET",
      `user:${id}:profile`,
      "name",
      name,
      "email",
      email(id, name),
      "plan",
      id % 5 ? "free" : "plus",
      "orders",
      id % 23,
    ],
    [
      "SET",
      `user:${id}:cart`,
      JSON.stringify({ currency: "EUR", items: [{ sku: `A-${id}`, quantity: 2 }] }),
      "EX",
      86_400 + 97 * id,
    ],
    ["SADD", `user:${id}:wishlist`, `A-${id % 90}`, `B-${id % 70}`, `C-${id % 40}`],
  ]);
  const others = times(240, (id, name) => [
    ["ZADD", "leaderboard", (id * 7919) % 10_000, `${name.toLowerCase()}${id}`],
    ["RPUSH", "queue:emails", JSON.stringify({ template: "receipt", to: email(id, name) })],
    ["XADD", "events:orders", "*", "order", 10_400 + id, "status", id % 3 ? "paid" : "shipped"],
    ["INCRBY", "visits", id],
  ]);
  const sessions = times(120, (id) => [
    ["SET", `session:${(id * 2_654_435_761).toString(16)}`, JSON.stringify({ user: id }), "EX", 3600 + id],
  ]);
  const first = ["XADD", "events:orders", "*", "order", 10_400, "status", "paid"];
  await until("the feature level", async () => (await shop.status("redis/0", first)) === 200);
  const commands = [...users, ...others];
  // A script counts as one request, so it leaves no spike in the charts.
  const script = "for _, words in ipairs(cjson.decode(ARGV[1])) do redis.call(unpack(words)) end";
  const run = (database, batch) => shop.call(`redis/${database}`, ["EVAL", script, 0, JSON.stringify(batch)]);
  while (commands.length > 0) await run(0, commands.splice(0, 200));
  await run(1, sessions);
}

export async function seed(cluster) {
  const tenants = [];
  for (const [name, diskMib, memoryMib, diskShare, memoryShare, rate, demand] of TENANTS) {
    const tenant = await cluster.tenant(name);
    for (const [store, bytes] of [
      ["vs", diskMib * diskShare * MIB],
      ["cache", memoryMib * memoryShare * MIB],
    ]) {
      const product = (i) => ({ key: `products/${i}`, value: "x".repeat(16 * KIB - 16) });
      await tenant.fill(Math.round(bytes / (16 * KIB)), product, store, 100);
    }
    const limits = { bytes_on_disk: diskMib * MIB, bytes_in_memory: memoryMib * MIB, rate_per_second_data_limit: rate };
    await cluster.root.call("admin/limits/set", { key_uuid: tenant.id, limits });
    tenants.push({ ...tenant, name, demand });
  }
  await fillShop(tenants[0]);
  await fillRedis(tenants[0]);
  return tenants;
}

/** Sends writes and deletes, for the chart of the history. */
const sendWrites = (shop, second, length) =>
  Array.from({ length }, (_, i) =>
    shop.status("redis/0", (second + i) % 6 ? ["SET", `user:${i + 1}:seen`, second] : ["DEL", `user:${i + 1}:seen`]),
  );

/** Sends real requests, in waves. One tenant exceeds its rate limit, and one its quota. */
export async function sendTraffic(tenants, seconds) {
  for (let second = 0; second < seconds; second++) {
    const requests = tenants.flatMap((tenant, index) => {
      const length = Math.round(tenant.demand * (1 + 0.6 * Math.sin(second / 70 + 2 * index)));
      if (tenant.name === "analytics" && second % 10 === 0)
        return tenant.status("vs", { key: "report", value: "x".repeat(128 * KIB) });
      const reads = Array.from({ length }, (_, i) => tenant.status(`vs?key=products/${i}`));
      return index === 0 ? [...reads, ...sendWrites(tenant, second, length)] : reads;
    });
    await Promise.all([...requests, sleep(1000)]);
  }
}
