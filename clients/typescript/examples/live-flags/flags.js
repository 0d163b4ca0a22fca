import { InsiDB } from "insidb";
import { alias, url } from "./config.js";

const status = document.querySelector("#status");

function render(flags) {
  status.textContent = flags.isConnected ? "Live" : "Reconnecting";
  document.querySelector("#sale").hidden = flags.get("flags/sale") !== "on";
  const items = [...flags.entries.keys()].sort().map((key) => {
    const item = document.createElement("li");
    item.textContent = `${key}: ${flags.get(key)}`;
    return item;
  });
  document.querySelector("#flags").replaceChildren(...items);
}

try {
  const mirror = await new InsiDB(url, alias).values.mirror("flags/");
  for await (const flags of mirror) render(flags);
} catch (error) {
  status.textContent = `Stopped: ${error.message}`;
}
