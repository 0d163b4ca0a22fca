// Runs `insid dev` on free loopback ports, and calls its API as another client would.
import { spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { dirname, join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

export const REPOSITORY = fileURLToPath(new URL("../..", import.meta.url));
export const TIMEOUT_MS = 60_000;
export const INSID = process.env.INSID ?? resolve(REPOSITORY, process.env.CARGO_TARGET_DIR ?? "target", "debug/insid");
export const INSIC = process.env.INSIC ?? join(dirname(INSID), "insic");

/** Waits until `condition` returns something true, and returns that. */
export async function until(what, condition) {
  for (const deadline = Date.now() + TIMEOUT_MS; Date.now() < deadline; await sleep(100)) {
    const result = await condition();
    if (result) return result;
  }
  throw new Error(`Timed out waiting for ${what}`);
}

/** A caller of the API at one node. It retries 503, and throws on any other error. */
function caller(node, key) {
  async function send(path, json, method = json ? "POST" : "GET") {
    const url = `http://${path.startsWith("admin/") ? node.private : node.public}/db/api/v1/${path}`;
    const hasName = !path.startsWith("redis/") && path !== "admin/api/move";
    const headers = { Authorization: key, ...(hasName && { "Idempotency-Key": randomUUID() }) };
    return until(`${path} to be served`, async () => {
      const response = await fetch(url, { method, headers, body: JSON.stringify(json) });
      const text = await response.text();
      return response.status !== 503 && { status: response.status, text };
    });
  }
  async function call(path, json, method) {
    const { status, text } = await send(path, json, method);
    if (status >= 300) throw new Error(`${path}: ${status} ${text}`);
    return text && JSON.parse(text);
  }
  return {
    key,
    call,
    status: async (path, json) => (await send(path, json)).status,
    set: (name, value, more) => call("vs", { key: name, value, ...more }),
    get: async (name, store = "vs") => (await call(`${store}/get`, { keys: [name] })).entries[0],
    async fill(count, entryAt, store = "vs", batchSize = 1000) {
      for (let start = 0; start < count; start += batchSize) {
        const writes = Array.from({ length: Math.min(batchSize, count - start) }, (_, i) => ({
          op: "set",
          ...entryAt(start + i),
        }));
        await call(`${store}/batch`, { writes });
      }
    },
  };
}

/** A named connection to a node's Redis port, which ends with the node. `send` takes an inline command with a short reply. */
export async function connectRedis(node, key, name) {
  const [host, port] = node.resp.split(":");
  const socket = connect(Number(port), host).on("error", () => {}); // The node may reset it.
  async function send(command) {
    socket.write(`${command}\r\n`);
    return String(await once(socket, "data", { signal: AbortSignal.timeout(TIMEOUT_MS) }));
  }
  await send(`AUTH ${key}`);
  await send(`CLIENT SETNAME ${name}`);
  return { socket, send };
}

export async function startCluster(nodeCount = 1, settings = {}, moreFlags = []) {
  const home = mkdtempSync(join(tmpdir(), "insidb-console-"));
  const dir = join(home, "data");
  const ports = ["--public", "--private", "--resp"].flatMap((flag) => [flag, "127.0.0.1:0"]);
  const flags = ["--nodes", String(nodeCount), "--data-dir", dir, "--log-level", "warn", ...ports];
  const child = spawn(INSID, ["dev", ...flags, ...moreFlags], {
    // Most tests use a tenant whose two databases are the two stores.
    env: { ...process.env, INSIDB_NEW_KEY_CACHE_DATABASES: "1", ...settings },
    stdio: ["ignore", "pipe", "pipe"],
  });
  await once(child, "spawn").catch((cause) => {
    throw new Error(`Cannot run ${INSID}. Run \`cargo build\`, or set INSID.`, { cause });
  });
  process.on("exit", () => child.kill());
  let output = "";
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (data) => (output += data));
  await until("insid dev to start", () => {
    if (child.exitCode !== null) throw new Error(`insid dev has exited:\n${output}`);
    return output.includes("/console/");
  }).catch((error) => {
    child.kill();
    throw error;
  });

  const rootKey = readFileSync(join(dir, "root.key"), "utf8").trim();
  const nodes = Array.from({ length: nodeCount }, (_, index) => {
    const node = JSON.parse(readFileSync(join(dir, nodeCount > 1 ? `node${index + 1}` : "", "addresses.json"), "utf8"));
    const pid = () => Number(new RegExp(`node ${index + 1} starts \\(pid (\\d+)`).exec(output)[1]);
    return {
      ...node,
      console: `http://${node.private}/console/`,
      as: (key) => caller(node, key),
      kill: () => process.kill(pid(), "SIGKILL"),
    };
  });
  const root = nodes[0].as(rootKey);
  return {
    nodes,
    root,
    async tenant(name, limits) {
      const { key, key_uuid: id } = await root.call("admin/api/create", { key_name: name });
      if (limits) await root.call("admin/limits/set", { key_uuid: id, limits });
      return { id, ...nodes[0].as(key) };
    },
    async stop() {
      const exited = once(child, "close");
      if (child.kill()) await exited;
      rmSync(home, { recursive: true, force: true });
    },
  };
}
