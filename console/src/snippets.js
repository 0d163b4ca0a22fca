// Writes the URLs and the code with which a new tenant connects.

/** @typedef {{advice: string, code: Record<string, string>}} Guide The snippets for one kind of client, by title. */

const literal = JSON.stringify;

/** @type {(listener: string, settings: string) => Guide} */
const off = (listener, settings) => ({
  advice: `${listener} is off. Add this to each node's settings, with the node's own host name, and restart the nodes one at a time.`,
  code: { Settings: settings },
});
const REDIS_SETTINGS = 'resp_address = "0.0.0.0:6380"\nresp_advertise = "HOST:6380"';
const SENTINEL_SETTINGS = 'sentinel_address = "0.0.0.0:26380"\nsentinel_advertise = "HOST:26380"';

/**
 * The nodes' addresses of one listener. A wildcard host becomes the host at which the node's peers reach it.
 * @type {(status: ClusterStatus, listener: "url" | "redis" | "sentinel") => string[]}
 */
const addresses = ({ endpoints, nodes }, listener) =>
  endpoints.flatMap((endpoint) => {
    const host = nodes.find(({ node }) => node === endpoint.node)?.address.replace(/:\d+$/, "") || location.hostname;
    return endpoint[listener]?.replace(/(?<=^|\/)(0\.0\.0\.0|\[::\])(?=:)/, host) ?? [];
  });

/** @type {(status: ClusterStatus, key: string) => Guide} */
function redisGuide(status, key) {
  const endpoint = status.endpoints.find(({ redis }) => redis);
  if (!endpoint) return off("The Redis port", REDIS_SETTINGS);
  const url = `${endpoint.has_tls ? "rediss" : "redis"}://:${key}@${addresses(status, "redis")[0]}/0`;
  return {
    advice: "Database 0 is the Value Store, and 1 is the Cache. The URL names one node: use Sentinel for failover.",
    code: { URL: url, "redis-cli": `redis-cli -u '${url}' SET greeting hello` },
  };
}

/** @type {(status: ClusterStatus, key: string) => Guide} */
function sentinelGuide(status, key) {
  const endpoint = status.endpoints.find(({ sentinel }) => sentinel);
  const hasRedis = status.endpoints.some(({ redis }) => redis);
  if (!endpoint) return off("Sentinel", hasRedis ? SENTINEL_SETTINGS : `${REDIS_SETTINGS}\n${SENTINEL_SETTINGS}`);
  const name = literal(endpoint.sentinel_names[0]);
  const tls = (/** @type {string} */ options) => (endpoint.has_tls ? options : "");
  const sentinels = (/** @type {string} */ format) =>
    addresses(status, "sentinel")
      .map((address) => address.replace(/^\[?(.*?)\]?:(\d+)$/, format))
      .join(", ");
  return {
    advice: "The API key is the master's password. The Sentinels need none.",
    code: {
      "redis-py": `from redis import Sentinel
timeouts = {"socket_timeout": 2, "socket_connect_timeout": 2}
sentinel = Sentinel([${sentinels('("$1", $2)')}]${tls(', sentinel_kwargs={"ssl": True, **timeouts}')}, **timeouts)
db = sentinel.master_for(${name}, password="${key}"${tls(", ssl=True")})`,
      ioredis: `import Redis from "ioredis";
const db = new Redis({
  sentinels: [${sentinels('{ host: "$1", port: $2 }')}],
  name: ${name}, failoverDetector: true, sentinelCommandTimeout: 1000,
  password: "${key}",${tls("\n  tls: {}, sentinelTLS: {}, enableTLSForSentinelMode: true,")}
});`,
    },
  };
}

/** @type {(status: ClusterStatus, key: string) => Record<string, Guide>} */
export function guides(status, key) {
  const urls = addresses(status, "url");
  const client = `InsiDB(${literal(urls.join(","))}, "${key}")`;
  const curl = `curl -H 'Authorization: Bearer ${key}'`;
  return {
    Redis: redisGuide(status, key),
    Sentinel: sentinelGuide(status, key),
    Python: {
      advice: "Install the client from a clone of InsiDB, with “pip install ./insidb/clients/python”.",
      code: { "first.py": `from insidb import InsiDB\ndb = ${client}\ndb.values.set("greeting", "hello")` },
    },
    TypeScript: {
      advice: "Install the client from a clone of InsiDB, with “npm install ./insidb/clients/typescript”.",
      code: {
        "first.mts": `import { InsiDB } from "insidb";\nconst db = new ${client};\nawait db.values.set("greeting", "hello");`,
      },
    },
    curl: {
      advice: "Any node serves any request. For the Cache, replace /vs with /cache.",
      code: {
        Write: `${curl} -d '{"key":"greeting","value":"hello"}' '${urls[0]}/db/api/v1/vs'`,
        Read: `${curl} '${urls[0]}/db/api/v1/vs?key=greeting'`,
      },
    },
  };
}
