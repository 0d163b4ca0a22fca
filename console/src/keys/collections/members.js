// Reads and changes the members of a collection with Redis commands. A change succeeds only on the member that the user has seen.
/** @import { Store } from "../store.js" */
import { newIdempotencyKey } from "../../session/client.js";
import { count } from "../../ui/format.js";
import { parsePattern } from "../key-names.js";
import { looseText } from "../store.js";

const PAGE_MEMBERS = 25;
/** A search examines this many members per request. */
const SEARCH_MEMBERS = 500;
/** Bounds the search for one page, which every change of the key repeats. */
const SEARCH_REQUESTS_MAX = 20;

/**
 * @typedef {object} Member
 * @property {string} [name] A field or a member, in base64. A list's element has an index instead.
 * @property {number} [index] Or the rank in a sorted set.
 * @property {string} [value] A value, a score or an element, in base64.
 * @property {number} [ttlMs] The time left for a hash's field that expires.
 * @property {Member[]} [fields] Those of a stream's entry, whose name is its id.
 */

/** @typedef {{members: Member[], next?: string}} Page `next` is a cursor, an index or an entry's id. The last page has none. */
/** @typedef {{type: CollectionType, name: string, value: string, fields: string[]}} Draft A new member, as typed. */

/** @type {Record<CollectionType, {title: string, name?: string, value?: string, position?: string}>} The labels of each type. */
export const TYPES = {
  hash: { title: "hash", name: "Field", value: "Value" },
  set: { title: "set", name: "Member" },
  zset: { title: "sorted set", name: "Member", value: "Score", position: "Rank" },
  list: { title: "list", value: "Element", position: "Index" },
  stream: { title: "stream", name: "Id", value: "Fields", position: "Id" },
};

export const TYPE_NAMES = {
  string: "String",
  hash: "Hash",
  list: "List",
  set: "Set",
  zset: "Sorted set",
  stream: "Stream",
};

/** ARGV is the type, the name or index, the value that was seen, and the new value if there is one. */
const CHANGE = `local key, kind, name, seen, new = KEYS[1], unpack(ARGV)
if redis.call(({ hash = "HGET", zset = "ZSCORE", list = "LINDEX" })[kind], key, name) ~= seen then return 0 end
if kind == "list" then
  local mark = redis.sha1hex(math.random() .. seen .. math.random())
  redis.call("LSET", key, name, new or mark)
  if not new then redis.call("LREM", key, 1, mark) end
elseif not new then redis.call(kind == "hash" and "HDEL" or "ZREM", key, name)
elseif redis.call("OBJECT", "ENCODING", key) == "listpackex" then redis.call("HSETEX", key, "KEEPTTL", "FIELDS", 1, name, new)
elseif kind == "hash" then redis.call("HSET", key, name, new)
else redis.call("ZADD", key, new, name) end
return 1`;

/** @type {(collection: {type: CollectionType, length: number}) => string} */
export const describeCollection = ({ type, length }) => `${TYPES[type].title} of ${count(length)}`;

/** @type {(items: string[]) => Member[]} */
const pairs = (items) => items.flatMap((name, at) => (at % 2 === 0 ? [{ name, value: items[at + 1] }] : []));

/**
 * Reads a page of the members that match `search`, or contain it if it has no wildcard. A page may be empty although more follow.
 * A stream is read from its newest entry to its oldest.
 * @type {(store: Store, key: string, query: {type: CollectionType, from: string, search: string}, signal: AbortSignal) => Promise<Page>}
 */
export async function readMembers(store, key, { type, from, search }, signal) {
  const pattern = parsePattern(search).isLiteral ? `*${search}*` : search;
  const { regex } = parsePattern(pattern);
  /** @type {(member: Member) => boolean} */
  const isMatch = ({ name, value, fields = [] }) =>
    !search || [name, value].some((text) => text && regex.test(looseText(text))) || fields.some(isMatch);
  const size = search ? SEARCH_MEMBERS : PAGE_MEMBERS;

  /** @type {(start: string) => Promise<Page>} */
  async function read(start) {
    if (type === "hash" || type === "set" || (type === "zset" && search)) {
      const scan = { hash: "HSCAN", set: "SSCAN", zset: "ZSCAN" }[type];
      /** @type {[string, string[]]} */
      const [cursor, items] = await store.command([scan, key, start, "MATCH", pattern, "COUNT", size], { signal });
      const members = type === "set" ? items.map((name) => ({ name })) : pairs(items);
      return { members, next: atob(cursor) === "0" ? undefined : atob(cursor) };
    }
    // One member more than a page shows whether another page follows.
    if (type === "stream") {
      /** @type {[string, string[]][]} */
      const entries = await store.command(["XREVRANGE", key, start, "-", "COUNT", size + 1], { signal });
      const members = entries.splice(0, size).map(([name, items]) => ({ name, fields: pairs(items) }));
      return { members: members.filter(isMatch), next: entries[0] && atob(entries[0][0]) };
    }
    const first = Number(start);
    const range = [key, first, first + size];
    /** @type {string[]} */
    const items = await store.command(type === "list" ? ["LRANGE", ...range] : ["ZRANGE", ...range, "WITHSCORES"], {
      signal,
    });
    const found = type === "list" ? items.map((value) => ({ value })) : pairs(items);
    const members = found.slice(0, size).map((member, at) => ({ ...member, index: first + at }));
    return { members: members.filter(isMatch), next: found.length > size ? String(first + size) : undefined };
  }

  let page = await read(from);
  for (let sent = 1; search && page.next && page.members.length < PAGE_MEMBERS && sent < SEARCH_REQUESTS_MAX; sent++) {
    const { members, next } = await read(page.next);
    page = { members: [...page.members, ...members], next };
  }
  return type === "hash" ? { ...page, members: await withExpiries(store, key, page.members, signal) } : page;
}

/** @type {(store: Store, key: string, fields: Member[], signal: AbortSignal) => Promise<Member[]>} */
async function withExpiries(store, key, fields, signal) {
  const encoding = fields.length > 0 && (await store.command(["OBJECT", "ENCODING", key], { signal }));
  if (encoding !== btoa("listpackex")) return fields;
  const names = fields.map(({ name }) => ({ base64: name }));
  /** @type {number[]} */
  const ttls = await store.command(["HPTTL", key, "FIELDS", names.length, ...names], { signal });
  return fields.map((field, at) => (ttls[at] === -1 ? field : { ...field, ttlMs: Math.max(0, Number(ttls[at])) }));
}

/** @type {(key: string, draft: Draft) => string[]} */
const addCommand = (key, { type, name, value, fields }) =>
  ({
    hash: ["HSETNX", key, name, value],
    set: ["SADD", key, name],
    zset: ["ZADD", key, "NX", value, name],
    list: ["RPUSH", key, value],
    stream: ["XADD", key, name, ...fields],
  })[type];

/** @type {(store: Store, key: string, type: CollectionType, name: string, value: string, fields?: string[]) => Promise<void>} */
export async function addMember(store, key, type, name, value, fields = []) {
  const command = addCommand(key, { type, name, value, fields });
  if ((await store.change(command)) === 0) throw new Error("It exists already, so nothing was added.");
}

/** @type {(store: Store, key: string, draft: Draft, ttlMs: number | string) => Promise<boolean>} False if the key exists. */
export async function createCollection(store, key, draft, ttlMs) {
  // Building it under another name needs no script, which the tenant may lack.
  const staging = `${key}-${newIdempotencyKey()}`;
  const expire = typeof ttlMs === "number" ? ["PEXPIRE", staging, ttlMs] : ["PERSIST", staging];
  const results = await store.change([
    addCommand(staging, draft),
    expire,
    ["RENAMENX", staging, key],
    ["DEL", staging],
  ]);
  return results[2] === 1;
}

/**
 * Gives a member a new value or, without one, removes it.
 * @type {(store: Store, key: string, type: CollectionType, member: Member, value?: string) => Promise<void>}
 */
export async function changeMember(store, key, type, member, value) {
  const name = type === "list" ? member.index : { base64: member.name };
  const values = [{ base64: member.value }, ...(value === undefined ? [] : [value])];
  const change = ["EVAL", CHANGE, 1, key, type, name, ...values];
  const remove = type === "set" ? "SREM" : type === "stream" && "XDEL";
  if ((await store.change(remove ? [remove, key, name] : change)) === 0) {
    throw new Error("Somebody else changed this member, so nothing was done. Cancel to see the change.");
  }
}
