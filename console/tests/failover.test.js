import assert from "node:assert/strict";
import { test } from "node:test";
import { audit, button, confirm, field, link, see, setUp } from "./browser.js";
import { until } from "./cluster.js";

const world = setUp(3);

test("the console goes on after the leader of three is lost, and reports the loss of the majority", async (t) => {
  const { nodes, root } = world.cluster;
  const tenant = await world.cluster.tenant("shop");
  await tenant.set("motd", "before");
  const leader = await until("a leader", async () => {
    const pings = await Promise.all(nodes.map((node) => node.as(root.key).call("ping")));
    return nodes[pings.findIndex((ping) => ping.node === ping.leader)];
  });
  const [survivor, other] = nodes.filter((node) => node !== leader);
  const keys = await world.signIn(t, tenant.key, survivor);
  await link(keys, "motd").click();
  await button(keys, "Edit").click();
  await field(keys, "Value").fill("after");
  const [cluster, orphan] = [await world.signIn(t, root.key, survivor), await world.signIn(t, root.key, leader)];
  for (const page of [cluster, orphan]) {
    await link(page, "Cluster").click();
    await see(page, "All responding");
  }
  await see(cluster.getByRole("region", { name: `Node ${leader.peer}` }), "Ballast");
  await audit(cluster);

  leader.kill();
  await confirm(keys, "Save");
  assert.equal((await survivor.as(tenant.key).get("motd")).value, "after");
  await survivor.as(tenant.key).set("news", "live again");
  await link(keys, "news").waitFor();
  await keys.getByText("Live", { exact: true }).waitFor();
  await see(cluster.getByRole("region", { name: "Needs attention" }), `${leader.peer} does not answer`);
  await see(cluster, "1 not responding");
  await see(cluster.getByRole("region", { name: `Node ${leader.peer}` }), "Not responding");
  await audit(cluster);
  await see(orphan.getByRole("alert"), "open the console on another node");

  other.kill();
  await see(cluster, "has no majority");
  const late = await world.signIn(t, root.key, survivor);
  await link(late, "Cluster").click();
  await see(late, "has no majority");
});
