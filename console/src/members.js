// Reads and changes the members of a collection with Redis commands. A change succeeds only on the member that the user has seen.
/** @import { Store } from "./store.js" */
import { count } from "./format.js";

export const PAGE_MEMBERS = 25;

/**
 * @typedef {object} Member
 * @property {string} [name] A field or a member, in base64. A list's element has an index instead.
 * @property {number} [index]
 * @property {string} [value] A value, a score or an element, in base64.
 * @property {Member[]} [fields] Those of a stream's entry, whose name is its id.
 */

/** @type {Record<CollectionType, {title: string, name?: string, value?: string, isReadOnly?: boolean}>} The labels of each type. */
export const TYPES = {
  hash: { title: "hash", name: "Field", value: "Value" },
  set: { title: "set", name: "Member" },
  zset: { title: "sorted set", name: "Member", value: "Score" },
  list: { title: "list", value: "Element" },
  stream: { title: "stream", name: "Id", value: "Fields", isReadOnly: true },
};

/** ARGV is the type, the name or index, the value that was seen, and the new value if there is one. */
const CHANGE = `local key, kind, name, seen, new = KEYS[1], unpack(ARGV)
if redis.call(({ hash = "HGET", zset = "ZSCORE", list = "LINDEX" })[kind], key, name) ~= seen then return 0 end
if kind == "list" then
  local mark = redis.sha1hex(math.random() .. seen .. math.random())
  redis.call("LSET", key, name, new or mark)
  if not new then redis.call("LREM", key, 1, mark) end
elseif not new then redis.call(kind == "hash" and "HDEL" or "ZREM", key, name)
elseif kind == "hash" then redis.call("HSET", key, name, new)
else redis.call("ZADD", key, new, name) end
return 1`;

/** @type {(collection: {type: CollectionType, length: number}) => string} */
export const describeCollection = ({ type, length }) => `${TYPES[type].title} of ${count(length)}`;

/**
 * Reads the page at a cursor, an index or an entry's id. `next` is absent on the last page.
 * @type {(store: Store, key: string, type: CollectionType, from: number | string, signal: AbortSignal) => Promise<{members: Member[], next?: number | string}>}
 */
export async function readMembers(store, key, type, from, signal) {
  /** @type {(items: string[]) => Member[]} */
  const pairs = (items) => items.flatMap((name, at) => (at % 2 === 0 ? [{ name, value: items[at + 1] }] : []));
  if (type === "hash" || type === "set") {
    const words = [type === "hash" ? "HSCAN" : "SSCAN", key, from, "COUNT", PAGE_MEMBERS];
    /** @type {[string, string[]]} */
    const [cursor, items] = await store.command(words, { signal });
    return {
      members: type === "hash" ? pairs(items) : items.map((name) => ({ name })),
      next: Number(atob(cursor)) || undefined,
    };
  }
  // One member more than a page shows whether another page follows.
  if (type === "stream") {
    /** @type {[string, string[]][]} */
    const entries = await store.command(["XRANGE", key, from, "+", "COUNT", PAGE_MEMBERS + 1], { signal });
    const members = entries.splice(0, PAGE_MEMBERS).map(([name, items]) => ({ name, fields: pairs(items) }));
    return { members, next: entries[0] && atob(entries[0][0]) };
  }
  const first = Number(from);
  const range = [key, first, first + PAGE_MEMBERS];
  /** @type {string[]} */
  const items = await store.command(type === "list" ? ["LRANGE", ...range] : ["ZRANGE", ...range, "WITHSCORES"], {
    signal,
  });
  const members = type === "list" ? items.map((value, at) => ({ index: first + at, value })) : pairs(items);
  return {
    members: members.slice(0, PAGE_MEMBERS),
    next: members.length > PAGE_MEMBERS ? first + PAGE_MEMBERS : undefined,
  };
}

/** @type {(store: Store, key: string, type: CollectionType, name: string, value: string) => Promise<void>} */
export async function addMember(store, key, type, name, value) {
  if (type === "stream") throw new Error("The console cannot add entries to a stream.");
  const words = {
    hash: ["HSETNX", key, name, value],
    set: ["SADD", key, name],
    zset: ["ZADD", key, "NX", value, name],
    list: ["RPUSH", key, value],
  };
  if ((await store.change(words[type])) === 0) throw new Error("It exists already, so nothing was added.");
}

/**
 * Gives a member a new value or, without one, removes it.
 * @type {(store: Store, key: string, type: CollectionType, member: Member, value?: string) => Promise<void>}
 */
export async function changeMember(store, key, type, member, value) {
  const name = member.index ?? { base64: member.name };
  const change = [
    "EVAL",
    CHANGE,
    1,
    key,
    type,
    name,
    { base64: member.value },
    ...(value === undefined ? [] : [value]),
  ];
  if ((await store.change(type === "set" ? ["SREM", key, name] : change)) === 0) {
    throw new Error("Somebody else changed this member, so nothing was done. Cancel to see the change.");
  }
}
