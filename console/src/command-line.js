// The Command line screen. It sends Redis commands over HTTP, in order and once each, and lists their replies.
/** @import { Client } from "./client.js" */
/** @import { Screen } from "./main.js" */
/** @import { Session } from "./session.js" */
import { commandInput } from "./command-input.js";
import { parseReply, replyText, split } from "./command-text.js";
import { openDialog } from "./dialog.js";
import { div, h, render, span } from "./dom.js";
import { count, printable } from "./format.js";
import { STORE_NAMES } from "./store.js";
import { button, empty, pageHead, segments } from "./widgets.js";

const ENTRIES_MAX = 200;
const REPLY_CHARS_MAX = 100_000;
const EXAMPLES = ["SCAN 0 COUNT 20", "INFO keyspace", "SLOWLOG GET 5"];
const INVALID = "Nothing was sent. Enter one command at a time, close each quote, and put a space after it.";

/** @type {WeakMap<Session, Screen>} The replies and the history survive a visit to another screen. */
const screens = new WeakMap();

/** @param {Session} session */
export function commandLineScreen(session) {
  const screen = screens.get(session) ?? commandLine(session);
  screens.set(session, screen);
  return screen;
}

/** @type {(client: Client, store: StoreId, args: string[]) => Promise<string>} */
async function execute(client, store, args) {
  const json = args.map((argument) => ({ base64: btoa(argument) }));
  const options = { json, headers: { "Upstash-Encoding": "base64" }, isData: true, isOnce: true };
  const response = await client.send(`redis/${store === "vs" ? 0 : 1}`, options);
  const text = replyText(parseReply(await response.text()), /^(info|client|ping|type)$/i.test(args[0] ?? ""));
  const excess = text.length - REPLY_CHARS_MAX;
  return excess > 0 ? `${text.slice(0, REPLY_CHARS_MAX)}\n… and ${count(excess)} more characters` : text;
}

/** @type {(session: Session) => Screen} */
function commandLine({ client, name, role }) {
  const owner = role === "root" ? "the root key" : printable(name);
  const stores = div("");
  const input = commandInput(onLine);
  const examples = div("actions mono", ...EXAMPLES.map((line) => button(line, () => input.fill(line))));
  const welcome = empty("command_line", "Run a Redis command", "Quote its arguments as in redis-cli.", examples);
  const log = h("div", { class: "transcript", role: "log", "aria-label": "Replies", tabindex: 0 }, welcome);
  const scrollDown = () => log.scrollTo(0, log.scrollHeight);
  /** @type {StoreId} */
  let store = "vs";
  let queue = Promise.resolve();

  /** @param {StoreId} id */
  function select(id) {
    store = id;
    render(stores, segments("Stores", STORE_NAMES, store, select));
    input.focus();
  }

  /** @type {(line: string, run: (target: StoreId) => Promise<string>) => void} */
  function enqueue(line, run) {
    const [target, reply] = [store, h("pre", {}, "…")];
    welcome.remove();
    log.append(div("", h("pre", {}, span("muted", `${STORE_NAMES[target]}> `), h("strong", {}, line)), reply));
    if (log.childElementCount > ENTRIES_MAX) log.firstChild?.remove();
    scrollDown();
    queue = queue.then(async () => {
      render(reply, await run(target).catch((error) => span("alarming", `(error) ${error.message}`)));
      scrollDown();
    });
  }

  /** @param {string} line */
  function onLine(line) {
    const { args, isValid } = split(line);
    const command = args[0]?.toUpperCase();
    const refuse = (/** @type {string} */ reason) => enqueue(line, () => Promise.reject(new Error(reason)));
    const run = async () => enqueue(line, (target) => execute(client, target, args));
    if (!isValid) return refuse(INVALID);
    if (command === "SELECT") {
      if (!/^[01]$/.test(args.slice(1).join())) return refuse("Select 0 for the Value Store, or 1 for the Cache.");
      enqueue(line, async () => "OK");
      return select(args[1] === "0" ? "vs" : "cache");
    }
    if (command !== "FLUSHDB") return run();
    openDialog({
      title: `Delete all keys in the ${STORE_NAMES[store]}?`,
      body: h(
        "p",
        {},
        "FLUSHDB deletes all data of ",
        h("strong", {}, owner),
        " in this store. This cannot be undone.",
      ),
      action: { label: "Delete all keys", destroys: true, run },
    });
  }

  const clear = button("Clear", () => log.replaceChildren(welcome), { kind: "quiet" });
  const terminal = div("card terminal", div("toolbar", stores, clear), log, input.element);
  return {
    element: div("stack", pageHead("Command line", `Redis commands on the data of ${owner}`), terminal),
    show() {
      select(store);
      scrollDown();
    },
  };
}
