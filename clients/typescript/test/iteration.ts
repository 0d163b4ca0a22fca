import assert from "node:assert/strict";
import type { Watch, WatchEvent } from "insidb";

export async function collect<T>(items: AsyncIterable<T>): Promise<T[]> {
  const all = [];
  for await (const item of items) all.push(item);
  return all;
}

/** The next event of this type. Only `alive` and `disconnected` may come before it. */
export async function nextOf<T extends WatchEvent["type"]>(watch: Watch, type: T): Promise<WatchEvent & { type: T }> {
  for (;;) {
    const next = await watch.next();
    assert(!next.done, "the watch has ended");
    if (next.value.type === type) return next.value as WatchEvent & { type: T };
    assert(["alive", "disconnected"].includes(next.value.type), `${next.value.type} came before ${type}`);
  }
}
