// The Command line screen. It sends Redis commands over HTTP, in order and once each, and lists their replies.
/** @import { Client } from "../session/client.js" */
/** @import { Screen } from "../main.js" */
/** @import { Session } from "../session/session.js" */
import { areStores, COMMAND_HEADERS, commandsPath, labels, VALUE_STORE } from "../session/databases.js";
import { openDialog } from "../ui/dialog.js";
import { div, h, render, span } from "../ui/dom.js";
import { select as dropDown } from "../ui/fields.js";
import { count, printable } from "../ui/format.js";
import { button, empty, pageHead, segments } from "../ui/widgets.js";
import { commandInput } from "./command-input.js";
import { parseReply, replyText, split } from "./command-text.js";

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
  const options = { json, headers: COMMAND_HEADERS, isData: true, isOnce: true };
  const response = await client.send(commandsPath(store), options);
  const text = replyText(parseReply(await response.text()), /^(info|client|ping|type)$/i.test(args[0] ?? ""));
  const excess = text.length - REPLY_CHARS_MAX;
  return excess > 0 ? `${text.slice(0, REPLY_CHARS_MAX)}\n… and ${count(excess)} more characters` : text;
}

/** @type {(session: Session) => Screen} */
function commandLine(session) {
  const { client, name, role } = session;
  const owner = role === "root" ? "the root key" : printable(name);
  const stores = div("stores");
  const input = commandInput(onLine);
  const examples = div("actions mono", ...EXAMPLES.map((line) => button(line, () => input.fill(line))));
  const welcome = empty("command_line", "Run a Redis command", "Quote its arguments as in redis-cli.", examples);
  const log = h("div", { class: "transcript", role: "log", "aria-label": "Replies", tabindex: 0 }, welcome);
  const scrollDown = () => log.scrollTo(0, log.scrollHeight);
  let store = session.databases[0] ?? VALUE_STORE;
  let queue = Promise.resolve();

  /** @param {string} id */
  function select(id) {
    const { databases } = session;
    store = databases.find((it) => it.id === id) ?? databases[0] ?? VALUE_STORE;
    const choice = dropDown(labels(databases), store.id);
    Object.assign(choice, { ariaLabel: "Database", onchange: () => select(choice.value) });
    render(stores, areStores(databases) ? segments("Stores", labels(databases), store.id, select) : choice);
    input.focus();
  }

  /** @type {(line: string, run: (target: StoreId) => Promise<string>) => void} */
  function enqueue(line, run) {
    const [target, reply] = [store, h("pre", {}, "…")];
    welcome.remove();
    log.append(div("", h("pre", {}, span("muted", `${target.name}> `), h("strong", {}, line)), reply));
    if (log.childElementCount > ENTRIES_MAX) log.firstChild?.remove();
    scrollDown();
    queue = queue.then(async () => {
      render(reply, await run(target.id).catch((error) => span("alarming", `(error) ${error.message}`)));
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
      const selected = session.databases.find(({ number }) => number?.toString() === args.slice(1).join());
      if (!selected && areStores(session.databases)) return refuse("Select 0 for the Value Store, or 1 for the Cache.");
      if (!selected) return refuse("This API key has no database with that number.");
      enqueue(line, async () => "OK");
      return select(selected.id);
    }
    const flushesAll = command === "FLUSHALL" && !areStores(session.databases);
    if (command !== "FLUSHDB" && !flushesAll) return run();
    const place = flushesAll ? "every database" : `the ${store.name}`;
    openDialog({
      title: `Delete all keys in ${place}?`,
      body: h(
        "p",
        {},
        `${command} deletes all data of `,
        h("strong", {}, owner),
        ` in ${place}. This cannot be undone.`,
      ),
      action: { label: "Delete all keys", destroys: true, run },
    });
  }

  const clear = button("Clear", () => log.replaceChildren(welcome), { kind: "quiet" });
  const terminal = div("card terminal", div("toolbar", stores, clear), log, input.element);
  return {
    element: div("stack", pageHead("Command line", `Redis commands on the data of ${owner}`), terminal),
    show() {
      select(store.id);
      scrollDown();
    },
  };
}
