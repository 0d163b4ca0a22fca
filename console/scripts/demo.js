// Fills a cluster with the tenants, keys and traffic of an imaginary company.
import { setTimeout as sleep } from "node:timers/promises";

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
  return tenants;
}

/** Sends real requests, in waves. One tenant exceeds its rate limit, and one its quota. */
export async function sendTraffic(tenants, seconds) {
  for (let second = 0; second < seconds; second++) {
    const requests = tenants.flatMap((tenant, index) => {
      const length = Math.round(tenant.demand * (1 + 0.6 * Math.sin(second / 70 + 2 * index)));
      if (tenant.name === "analytics" && second % 10 === 0)
        return tenant.status("vs", { key: "report", value: "x".repeat(128 * KIB) });
      return Array.from({ length }, (_, i) => tenant.status(`vs?key=products/${i}`));
    });
    await Promise.all([...requests, sleep(1000)]);
  }
}
