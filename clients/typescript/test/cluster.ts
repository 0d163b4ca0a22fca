// Runs real nodes on loopback, in a temporary directory.

import assert from "node:assert/strict";
import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { InsiDB, type ClientOptions } from "insidb";
import { cleanEnv, run } from "./process.js";

export const PACKAGE = fileURLToPath(new URL("..", import.meta.url));
export const INSID =
  process.env.INSID ?? resolve(PACKAGE, "../..", process.env.CARGO_TARGET_DIR ?? "target", "debug/insid");
export const INSIC = process.env.INSIC ?? join(dirname(INSID), "insic");
/** Enough tries for an election on a loaded machine. */
export const PATIENT = { triesMax: 20 };

/** Waits until `probe` returns something other than false, null or undefined. */
export async function until<T>(what: string, probe: () => T | Promise<T>): Promise<NonNullable<T>> {
  const deadline = performance.now() + 90_000;
  for (;;) {
    const found = await probe();
    if (found !== false && found !== null && found !== undefined) return found;
    assert(performance.now() < deadline, `gave up waiting for ${what}`);
    await sleep(100);
  }
}

export class Node {
  url = "";
  adminUrl = "";
  readonly config: string;
  #child: ChildProcess | undefined;

  constructor(
    readonly dir: string,
    readonly env: Record<string, string>,
  ) {
    this.config = join(dir, "insid.toml");
  }

  /** The path that a setting of the node's configuration file names. */
  path(setting: string): string {
    const path = new RegExp(`^${setting} = "(.+)"`, "m").exec(readFileSync(this.config, "utf8"))?.[1];
    assert(path, `${this.config} has no ${setting}`);
    return resolve(this.dir, path);
  }

  /** Starts the node. After a restart, it has the same ports. */
  async start(): Promise<void> {
    const addresses = join(this.path("data_dir"), "addresses.json");
    rmSync(addresses, { force: true });
    const ports = this.url ? ["--public", new URL(this.url).host, "--private", new URL(this.adminUrl).host] : [];
    const args = ["run", "--config", this.config, "--stop-with-stdin", "--log-level", "error", ...ports];
    const child = (this.#child = spawn(INSID, args, { env: cleanEnv(this.env), stdio: ["pipe", "ignore", "pipe"] }));
    let log = "";
    child.stderr.on("data", (chunk: Buffer) => (log += chunk.toString()));
    await until("a node to listen", () => {
      assert.equal(child.exitCode, null, `a node has ended at its start: ${log}`);
      return existsSync(addresses);
    });
    const listeners = JSON.parse(readFileSync(addresses, "utf8")) as { public: string; private: string };
    this.url = `http://${listeners.public}`;
    this.adminUrl = `http://${listeners.private}`;
  }

  async kill(): Promise<void> {
    if (this.#child?.kill("SIGKILL")) await once(this.#child, "exit");
    this.#child = undefined;
  }
}

export class Cluster {
  readonly dir = mkdtempSync(join(tmpdir(), "insidb-typescript-"));
  nodes: Node[] = [];
  rootKey = "";

  /** Starts `size` nodes. `env` has their settings, and `flags` go to `insid init`. */
  static async start({ size = 1, env = {}, flags = [] as string[] } = {}): Promise<Cluster> {
    assert(existsSync(INSID), `${INSID} is missing. Build it with cargo, or set INSID`);
    const cluster = new Cluster();
    const home = join(cluster.dir, "cluster");
    const count = size > 1 ? ["--nodes", String(size)] : [];
    await run(INSID, [
      "init",
      "--data-dir",
      home,
      "--public",
      "127.0.0.1:0",
      "--private",
      "127.0.0.1:0",
      ...count,
      ...flags,
    ]);
    cluster.nodes = Array.from(
      { length: size },
      (_, at) => new Node(size > 1 ? join(home, `node${at + 1}`) : home, env),
    );
    try {
      cluster.rootKey = (await run(INSID, ["root-key", "--config", cluster.first.config])).trim();
      await Promise.all(cluster.nodes.map((node) => node.start()));
      if (size > 1) await cluster.allVote();
    } catch (error) {
      await cluster.stop();
      throw error;
    }
    return cluster;
  }

  get first(): Node {
    return this.nodes[0] as Node;
  }

  get urls(): string[] {
    return this.nodes.map((node) => node.url);
  }

  async stop(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.kill()));
    rmSync(this.dir, { recursive: true, force: true });
  }

  /** Creates an API key with a scope of its own, and a client for it. */
  async tenant(options: ClientOptions = PATIENT): Promise<{ db: InsiDB; key: string }> {
    const { key } = await this.admin<{ key: string }>("/api/create", { key_name: "test" });
    return { db: new InsiDB(this.urls, key, options), key };
  }

  admin<T>(path: string, body?: object): Promise<T> {
    return request(`${this.first.adminUrl}/db/api/v1/admin${path}`, this.rootKey, body);
  }

  /** Creates an alias of `key` with these rights. */
  async alias(key: string, rights: object): Promise<string> {
    return (await request<{ alias: string }>(`${this.first.url}/db/api/v1/alias/grant`, key, rights)).alias;
  }

  /** The leader of the Value Store, and then the other nodes. */
  leaderFirst(): Promise<[Node, ...Node[]]> {
    return until("a leader", async () => {
      const pings = await Promise.all(this.urls.map((url) => new InsiDB(url, this.rootKey, PATIENT).ping()));
      const leader = this.nodes[pings.findIndex((ping) => ping.node === ping.leader)];
      return leader && ([leader, ...this.nodes.filter((node) => node !== leader)] as [Node, ...Node[]]);
    });
  }

  /** Waits until every node is a voter in both groups. */
  async allVote(): Promise<void> {
    type Member = { role?: string } | null;
    const votes = (member: Member) => member?.role === "leader" || member?.role === "voter";
    await until("all nodes to vote", async () => {
      const { nodes } = await this.admin<{ nodes: { reachable: boolean; values: Member; cache: Member }[] }>(
        "/cluster/status",
      );
      return (
        nodes.filter((node) => node.reachable && votes(node.values) && votes(node.cache)).length === this.nodes.length
      );
    });
  }
}

/** A request for the setup of a test, which is retried on 503. */
function request<T>(url: string, key: string, body?: object): Promise<NonNullable<T>> {
  return until(url, async () => {
    const init = { method: body ? "POST" : "GET", headers: { authorization: key }, body: JSON.stringify(body) };
    const response = await fetch(url, init);
    const text = await response.text();
    if (response.status === 503) return null;
    assert(response.ok, text);
    return JSON.parse(text || "{}") as T;
  });
}
