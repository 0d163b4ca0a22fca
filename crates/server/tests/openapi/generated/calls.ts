// Calls a node through the types of openapi-typescript: `calls.js PUBLIC_URL PRIVATE_URL ROOT_KEY`.

import assert from "node:assert/strict";
import createClient from "openapi-fetch";
import type { paths } from "./api.js";

const [publicUrl, privateUrl, rootKey] = process.argv.slice(2);
const connect = (baseUrl?: string, key?: string) =>
  createClient<paths>({ baseUrl, headers: { Authorization: `Bearer ${key}`, Accept: "application/json" } });

const admin = connect(privateUrl, rootKey);
const { data: created } = await admin.POST("/db/api/v1/admin/api/create", { body: { key_name: "typescript" } });
assert(created);
const shown = await admin.POST("/db/api/v1/admin/insight/entity", { body: { key_uuid: created.key_uuid } });
assert.equal(shown.data?.entity.key_name, "typescript");
assert.equal((await admin.POST("/db/api/v1/admin/insight/entities", { body: { limit: 1 } })).data?.entities.length, 1);

const db = connect(publicUrl, created.key);
const get = (key: string) => db.GET("/db/api/v1/vs", { params: { query: { key } } });
assert.equal((await db.POST("/db/api/v1/vs/setnx", { body: { key: "a", value: "1" } })).response.status, 200);
await db.POST("/db/api/v1/vs/cas", { body: { key: "a", old_value: "1", new_value: "2" } });
assert.equal((await get("a")).data?.data, "2");
const { error } = await get("missing");
assert.equal(typeof error === "object" && error.code, "key_not_found");

const batch = await db.POST("/db/api/v1/vs/batch", { body: { writes: [{ op: "bump", key: "a", value: "3" }] } });
assert.equal(batch.data?.results[0]?.data, "5");
const replies = await db.POST("/db/api/v1/redis/0/pipeline", { body: [["MGET", "a", "missing"]] });
assert.deepEqual(replies.data, [{ result: ["5", null] }]);
assert((await db.POST("/db/api/v1/alias/grant", { body: { read: ["a"] } })).data?.alias);
