// A tenant's numbered databases, and the two stores that it has without them.

/**
 * @typedef {object} Database
 * @property {StoreId} id The path of its routes.
 * @property {string} name As in a sentence, after "the".
 * @property {string} label As in a list of all.
 * @property {number} [number] What SELECT calls it.
 */

/** @type {Database} */
export const VALUE_STORE = { id: "vs", name: "Value Store", label: "Value Store" };
/** @type {Database} */
export const CACHE = { id: "cache", name: "Cache", label: "Cache" };

/** The limits of an application that was written for Redis. */
export const FOR_REDIS = { databases: 16, cache_databases: [], max_value_size: 2 ** 24, patience_ms: 5000 };

/** @type {(limits: Limits["max_limits"]) => Database[]} A store is listed last if no number leads to it. */
export function databasesOf({ databases: length, cache_databases: inCache = [] }) {
  if (length === undefined) return [VALUE_STORE, CACHE].map((store, number) => ({ ...store, number }));
  const numbered = Array.from({ length }, (_, number) => {
    const isInCache = inCache.includes(number);
    /** @type {StoreId} */
    const id = number !== Number(isInCache) ? `databases/${number}` : isInCache ? "cache" : "vs";
    return { id, number, name: `database ${number}`, label: `Database ${number}${isInCache ? " (Cache)" : ""}` };
  });
  const others = [VALUE_STORE, CACHE].filter((store) => !numbered.some(({ id }) => id === store.id));
  return [...numbered, ...others.map((store) => ({ ...store, label: `${store.name}, only over HTTP` }))];
}

/** @type {(all: Database[]) => Record<string, string>} */
export const labels = (all) => Object.fromEntries(all.map(({ id, label }) => [id, label]));

/** @type {(all: Database[]) => boolean} Whether they are only the two stores. */
export const areStores = (all) => all[0]?.name === VALUE_STORE.name;

/** @type {(id: StoreId) => string} The route for its Redis commands. */
export const commandsPath = (id) => (id === "vs" ? "redis/0" : id === "cache" ? "redis/1" : `${id}/redis`);

/** @type {(limits: Limits["max_limits"]) => string} */
export const describeDatabases = ({ databases = 2, cache_databases: inCache = [1] }) =>
  inCache.length > 0 ? `${databases}, in the Cache: ${inCache.join(", ")}` : `${databases}, all durable`;

/** The header that keeps a read from protecting its keys against eviction. */
export const NO_TOUCH = { "X-InsiDB-No-Touch": "true" };
/** The headers of a request with Redis commands. */
export const COMMAND_HEADERS = { "Upstash-Encoding": "base64", ...NO_TOUCH };
