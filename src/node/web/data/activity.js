// ---------------------------------------------------------------------------------------------------- Activity
//
// What the clients of this node do: slow commands, hot keys, connections, channels and transactions. Each panel asks by
// itself, so a user with the right to one of them sees that one.

const ACTIVITY_ROWS = 100;
/** A measurement of hot keys ends by itself, because it slows down the node. */
const HOT_SECONDS = 60;

/** The slow commands, the causes first. A user with the right to SLOWLOG GET alone sees no execution times. */
async function slowEntries() {
  if (!deniedPanels.has("execution")) {
    try {
      const names = ["id", "time", "usec", "command", "addr", "name", "execution-usec"];
      const entries = await session.call("SLOWLOG", "EXECUTION", ACTIVITY_ROWS);
      return entries.map(entry => names.map(name => entry.get(name)));
    } catch (error) {
      // Leaving the view closes the session, and another command would open a new one.
      if (!session.isReady) throw error;
      if (error.message.startsWith("NOPERM")) deniedPanels.add("execution");
    }
  }
  return session.call("SLOWLOG", "GET", ACTIVITY_ROWS);
}

async function slowCommands(content, tools) {
  const entries = await slowEntries();
  panelButton(tools, "Reset", () => session.call("SLOWLOG", "RESET")).disabled = entries.length === 0;
  if (entries.length === 0) return "No command was slow.";
  const body = addTable(content, ["#At", "#Took", "#Executed", "Command", "Client"]);
  for (const [, at, us, words, address, name, executed] of entries) {
    const line = words.join(" "), command = line.length > 100 ? beginning(line, 100) + encode("…") : line;
    addRow(body, [clock(at * 1000), duration(us), executed ? duration(executed) : "–", command, name || address]);
  }
}

async function crossingTransactions(content) {
  byId("transactions-card").hidden = byId("groups").hidden;
  if (byId("groups").hidden) return "There is one group.";
  const entries = await session.call("SLOWLOG", "TRANSACTIONS", ACTIVITY_ROWS);
  if (entries.length === 0) return "No transaction of this node has crossed groups.";
  const body = addTable(content, ["#At", "#Took", "Keys", "#Groups", "#Attempts", "Result"]);
  for (const entry of entries) {
    const line = entry.get("keys").join(" "), keys = line.length > 100 ? beginning(line, 100) + encode("…") : line;
    const counts = ["groups", "attempts"].map(name => number(entry.get(name)));
    addRow(body, [clock(entry.get("time") * 1000), duration(entry.get("usec")), keys, ...counts, entry.get("result")]);
  }
}

async function hotKeys(content, tools) {
  const [report] = await session.call("HOTKEYS", "GET") ?? [];
  const begin = ["HOTKEYS", "START", "METRICS", 2, "CPU", "NET", "COUNT", 20, "DURATION", HOT_SECONDS];
  const isActive = report?.get("tracking-active") === 1, time = timeSpan(report?.get("collection-duration-ms"));
  if (report) add(tools, "small", {}, isActive ? `measuring for ${time}` : `measured for ${time}`);
  const [text, words] = isActive ? ["Stop", ["HOTKEYS", "STOP"]] : [`Measure for ${HOT_SECONDS} s`, begin];
  panelButton(tools, text, () => session.call(...words), { "data-name": "measure" });
  panelButton(tools, "Reset", () => session.call("HOTKEYS", "RESET")).disabled = !report || isActive;
  if (!report) return "Nothing was measured yet.";
  const [us, traffic] = ["by-cpu-time-us", "by-net-bytes"].map(name => new Map(pairsOf(report.get(name) ?? [])));
  const keys = new Set([...us.keys(), ...traffic.keys()]);
  if (keys.size === 0) return "No key was used.";
  const body = addTable(content, ["Key", "#Time", "#Traffic"]);
  const figure = (value, unit) => (value === undefined ? "–" : unit(value));
  for (const key of keys) addRow(body, [key, figure(us.get(key), duration), figure(traffic.get(key), bytes)]);
}

async function connectedClients(content, tools) {
  const lines = (await session.call("CLIENT", "LIST")).trim().split("\n");
  add(tools, "small", {}, lines.length > ACTIVITY_ROWS ? `the newest ${ACTIVITY_ROWS} of ${number(lines.length)}` : "");
  const body = addTable(content, ["Client", "User", "Last command", "#DB", "#Idle", "#Memory", ""]);
  for (const line of lines.slice(-ACTIVITY_ROWS)) {
    const facts = new Map(line.split(" ").map(field => field.split(/=(.*)/s))), of = name => facts.get(name) ?? "";
    const who = `${of("addr")} ${of("name") || of("lib-name")}`.trim();
    const figures = [of("db"), timeSpan(of("idle") * 1000), bytes(Number(of("tot-mem")))];
    const row = addRow(body, [who, of("user"), of("cmd"), ...figures]);
    const close = () => session.call("CLIENT", "KILL", "ID", of("id")).then(() => loadActivity);
    const ask = () => confirmThen(`Close the connection of ${label(who)}?`, "Close it", close);
    const names = { "aria-label": `Close ${label(who)}`, "data-name": `close ${of("id")}` };
    addButton(add(row, "td", { class: "row-tools" }), "Close", ask, names);
  }
}

async function activeChannels(content) {
  const rows = [];
  for (const [kind, listen] of [["", "subscribe"], ["SHARD", "ssubscribe"]]) {
    const names = (await session.call("PUBSUB", `${kind}CHANNELS`)).sort(collator.compare).slice(0, ACTIVITY_ROWS);
    const counts = names.length ? await session.call("PUBSUB", `${kind}NUMSUB`, ...names) : [];
    for (const pair of counts instanceof Map ? counts : pairsOf(counts)) rows.push([...pair, listen]);
  }
  if (rows.length === 0) return "No client of this node has subscribed to a channel by name.";
  const body = addTable(content, ["Channel", "#Subscribers", ""]);
  for (const [name, listeners, listen] of rows) {
    const cell = add(addRow(body, [name, number(listeners)]), "td", { class: "row-tools" });
    const action = () => {
      location.hash = fragmentOf("console");
      return runLine(`${listen} ${quoted(name)}`);
    };
    addButton(cell, "Subscribe", action, { "aria-label": `Subscribe to ${label(name)}`, "data-name": label(name) });
  }
}

function panelButton(tools, text, action, attributes) {
  return addButton(tools, text, () => action().then(loadActivity), attributes);
}

/** The panels. Each fills its content and its tools, or returns a sentence if it has nothing to show. */
const PANELS = {
  slow: slowCommands, hot: hotKeys, connected: connectedClients, channels: activeChannels,
  transactions: crossingTransactions,
};

/** The panels to which the user has no right. Each further question would add to ACL LOG. */
const deniedPanels = new Set();

function enterActivity() {
  deniedPanels.clear();
  return loadActivity();
}

async function loadActivity() {
  await session.open();
  await Promise.all(Object.entries(PANELS).map(async ([id, fill]) => {
    if (deniedPanels.has(id)) return;
    const parts = [new DocumentFragment(), new DocumentFragment()];
    const sentence = await fill(...parts).catch(error => error.message);
    if (sentence?.startsWith("NOPERM")) deniedPanels.add(id);
    if (sentence) add(parts[0], "p", { class: "hollow" }, sentence);
    for (const [at, element] of [byId(id), byId(`${id}-tools`)].entries()) {
      // An unchanged panel keeps the user's selection of text.
      const isSame = [...parts[at].childNodes].every((node, at) => node.isEqualNode(element.childNodes[at]));
      if (!isSame || parts[at].childNodes.length !== element.childNodes.length) replace(element, parts[at]);
    }
  }));
}

