import assert from "node:assert/strict";
import { test } from "node:test";
import { guides } from "../src/snippets.js";

const nodes = [
  { node: "a", address: "db1:7000" },
  { node: "b", address: "[fd00::2]:7000" },
];

test("the snippets name each node in place of a wildcard host, and follow TLS", () => {
  const endpoints = Object.entries({ a: "0.0.0.0", b: "[::]" }).map(([node, host]) => ({
    node,
    url: `https://${host}:8080`,
    redis: `${host}:6380`,
    sentinel: `${host}:26380`,
    sentinel_names: ["jobs"],
    has_tls: true,
  }));
  const { Redis, Sentinel, Python } = guides({ nodes, endpoints }, "KEY");
  assert.equal(Redis.code.URL, "rediss://:KEY@db1:6380/0");
  assert.match(
    Sentinel.code["redis-py"],
    /\[\("db1", 26380\), \("fd00::2", 26380\)\].*\n.*"jobs", password="KEY", ssl=True/,
  );
  assert.match(Python.code["first.py"], /"https:\/\/db1:8080,https:\/\/\[fd00::2\]:8080", "KEY"/);
});

test("a port that is off gets its settings in place of a snippet", () => {
  const endpoints = [{ node: "a", url: "http://db1:8080", redis: null, sentinel: null }];
  const { Redis, Sentinel } = guides({ nodes, endpoints }, "KEY");
  assert.match(Redis.code.Settings, /^resp_address/);
  assert.match(Sentinel.code.Settings, /^resp_address.*sentinel_address/s);
});
