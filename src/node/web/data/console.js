// ---------------------------------------------------------------------------------------------------- Console
//
// Commands as in redis-cli. The console has a session of its own, because a command may wait, listen to channels or
// begin a transaction.

/** The most entries of the transcript, and the most lines and bytes that one reply shows. */
const ENTRIES_MAX = 500, REPLY_LINES_MAX = 2000, REPLY_BYTES_MAX = 256 << 10;

/** Commands that are answered by messages alone. */
const LISTENING = /^[ps]?(un)?subscribe$/i;
/** Lines that may hold a password. They are neither shown nor kept. */
const SECRET =
  /^\s*(auth|hello(?=.*\sauth\s)|migrate(?=.*auth)|acl\s+setuser|config\s+set(?=.*(?:requirepass|masterauth)))\s/i;

const terminal = new Session();
/** What the session has told of itself, for the prompt. */
const promptState = { database: 0, queued: [], isInTransaction: false, listens: false };
/** The lines that were typed, and the one that the arrow keys have reached. */
const typed = { lines: [], at: 0 };
/** The commands by name, from COMMAND DOCS: `{summary, syntax, tokens}`. A subcommand has a blank in its name. */
const catalogue = new Map();
/** Entries that wait to be drawn. MONITOR may send more than a browser can draw one by one. */
const unprinted = [];

/** The words of a line, with the quotes of redis-cli. Null if a quote is not closed, or text follows it. */
function wordsOf(line) {
  const word = /\s*(?=\S)([^\s"']*)(?:"((?:[^"\\]|\\.)*)"|'((?:\\'|[^'])*)')?(?=\s|$)/y, words = [];
  while (line.slice(word.lastIndex).trim()) {
    const [whole, bare, double = "", single = ""] = word.exec(line) ?? [];
    if (!whole) return null;
    words.push(encode(bare) + unescaped(double) + encode(single.replaceAll("\\'", "'")));
  }
  return words;
}

const EMPTY = { "*": "(empty array)", "%": "(empty hash)", "~": "(empty set)", ">": "(empty push)" };
const PREFIXES = { "-": "(error) ", "!": "(error) ", ":": "(integer) ", ",": "(double) ", "(": "(big number) " };

/** The lines of a reply, as redis-cli prints them. `budget` counts the lines and bytes that may still follow. */
function linesOf({ kind, value }, budget) {
  if (Array.isArray(value)) return value.length ? linesOfAll(kind, value, budget) : [EMPTY[kind]];
  budget.lines--;
  if (kind === "_") return ["(nil)"];
  if (kind === "#") return [value === "t" ? "(true)" : "(false)"];
  const raw = beginning(value, Math.max(100, budget.bytes));
  const rest = raw.length < value.length ? `… ${bytes(value.length)} in all` : "";
  budget.bytes -= raw.length;
  if (kind === "$") return [quoted(raw) + rest];
  const text = runsOf(raw.replaceAll("\r\n", "\n"), true).map(run => run.text).join("");
  return `${PREFIXES[kind] ?? ""}${text.trimEnd()}${rest}`.split("\n");
}

function linesOfAll(kind, value, budget) {
  const items = kind === "%" ? pairsOf(value) : value, width = String(items.length).length, lines = [];
  const isNested = reply => Array.isArray(reply.value) && reply.value.some((part, at) => at > 0 || part.length > 1);
  for (const [at, item] of items.entries()) {
    if (budget.lines <= 0 || budget.bytes <= 0) return [...lines, `… ${number(items.length - at)} more`];
    let own = linesOf(kind === "%" ? item[0] : item, budget);
    if (kind === "%") {
      const inner = linesOf(item[1], budget);
      own.push(`${own.pop()} => ${isNested(item[1]) ? "" : inner.shift()}`);
      own = own.concat(inner);
    }
    const mark = `${String(at + 1).padStart(width)}${{ "%": "#", "~": "~" }[kind] ?? ")"} `;
    for (const [row, line] of own.entries()) lines.push((row ? " ".repeat(mark.length) : mark) + line);
  }
  return lines;
}

function print(kind, text) {
  if (unprinted.push([kind, text]) === 1) setTimeout(drawTranscript, 20);
  if (unprinted.length > ENTRIES_MAX) unprinted.shift();
}

function drawTranscript() {
  const log = byId("transcript"), isAtEnd = log.scrollHeight - log.scrollTop - log.clientHeight < 40;
  const entries = unprinted.splice(0);
  for (const [kind, text] of entries) add(log, "div", { class: kind }, text);
  while (log.childElementCount > ENTRIES_MAX) log.firstElementChild.remove();
  // A reader who has scrolled up stays there, until the next command.
  if (isAtEnd || entries.some(([kind]) => kind === "typed")) log.scrollTop = log.scrollHeight;
  drawPrompt();
}

function drawPrompt() {
  const { database, isInTransaction, listens } = promptState;
  write(byId("prompt"), `${location.host}${database ? `[${database}]` : ""}${isInTransaction ? "(TX)" : ""}>`);
  byId("interrupt").hidden = !listens && terminal.waiting.length === 0;
}

const isSelect = ([name]) => /^select$/i.test(name);

function noteReply(reply, words = []) {
  const name = words[0]?.toUpperCase(), isError = "-!".includes(reply.kind);
  print(isError ? "bad" : "reply", linesOf(reply, { lines: REPLY_LINES_MAX, bytes: REPLY_BYTES_MAX }).join("\n"));
  if (promptState.isInTransaction && reply.value === "QUEUED") promptState.queued.push(words);
  // A SELECT in a transaction takes effect with EXEC, unless it fails there.
  for (const [at, queued] of name === "EXEC" && reply.kind === "*" ? promptState.queued.entries() : []) {
    if (isSelect(queued) && reply.value[at]?.value === "OK") promptState.database = Number(queued[1]);
  }
  if (["EXEC", "DISCARD", "RESET"].includes(name)) Object.assign(promptState, { isInTransaction: false, queued: [] });
  if (name === "RESET") Object.assign(promptState, { database: 0, listens: false });
  if (reply.value !== "OK") return;
  if (name === "MULTI") promptState.isInTransaction = true;
  if (name === "MONITOR") promptState.listens = true;
  if (name === "SELECT") promptState.database = Number(words[1]);
}

/** Ends the console's session. The next command begins another one in the same database, as in redis-cli. */
function resetConsole(reason) {
  const lost = promptState.isInTransaction ? " The open transaction is gone." : "";
  if (terminal.isReady) print("note", `${reason} The next command begins a new session, with the page's login.${lost}`);
  terminal.close();
  Object.assign(promptState, { queued: [], isInTransaction: false, listens: false });
  drawPrompt();
}

function runLine(line) {
  const words = wordsOf(line), secret = SECRET.exec(line);
  if (words?.length === 0) return;
  if (!secret && typed.lines.at(-1) !== line) typed.lines.push(line);
  typed.at = typed.lines.length;
  const run = () => runWords(words, secret ? `${secret[1]} …` : line);
  // WITH and a mode may stand before the command.
  const name = words?.[/^with$/i.test(words[0]) ? 2 : 0]?.toUpperCase();
  return name === "FLUSHDB" || name === "FLUSHALL" ? askFlush(name, run) : run();
}

/** Asks before FLUSHDB and FLUSHALL, and names the database that would be emptied. */
function askFlush(name, run) {
  const { database, queued } = promptState, { socket } = terminal;
  // A command that has not run yet may still change the database.
  const isKnown = terminal.waiting.length === 0 && !queued.some(isSelect);
  const selected = isKnown ? `database ${database}` : "the selected database";
  openDialog(`Delete all keys of ${name === "FLUSHALL" ? "all databases" : selected}?`, "Delete all keys", fields => {
    add(fields, "p", {}, `${name} deletes them on every node of the cluster. It cannot be undone.`);
    return () => {
      // A new session may have another user, and has no open transaction.
      if (terminal.socket !== socket) throw new Refusal("The connection has ended. The command was not sent.");
      return run;
    };
  });
}

async function runWords(words, echo) {
  print("typed", `${byId("prompt").textContent} ${echo}`);
  if (!words) return print("bad", "Invalid argument(s)");
  if (/^clear$/i.test(words[0])) return unprinted.splice(0), byId("transcript").replaceChildren();
  if (/^help$/i.test(words[0]) && words.length > 1) return print("reply", helpFor(words.slice(1).join(" ")));
  try {
    await terminal.open();
    if (!LISTENING.test(words[0])) return await terminal.ask(words);
    promptState.listens = true;
    terminal.send(words);
  } catch (error) {
    print("bad", error.message);
  }
}

/** An argument of COMMAND DOCS, as a manual writes it. Its fixed words are added to `tokens`. */
function syntaxOf(argument, tokens) {
  const [type, token, flags = []] = ["type", "token", "flags"].map(name => argument.get(name));
  const inner = (argument.get("arguments") ?? []).map(part => syntaxOf(part, tokens));
  const isOptional = flags.includes("optional"), choice = inner.join("|");
  const oneof = isOptional && !token ? choice : `<${choice}>`;
  const words = { "pure-token": "", oneof, block: inner.join(" ") }[type] ?? argument.get("name");
  if (token) tokens.add(token);
  const once = `${token ?? ""} ${words}`.trim();
  const all = flags.includes("multiple") ? `${once} [${flags.includes("multiple_token") ? once : words} ...]` : once;
  return isOptional ? `[${all}]` : all;
}

function learnCommands(docs) {
  for (const [name, doc] of docs ?? []) {
    const tokens = new Set(), syntax = (doc.get("arguments") ?? []).map(part => syntaxOf(part, tokens)).join(" ");
    catalogue.set(name.replace("|", " ").toUpperCase(), { summary: decode(doc.get("summary") ?? ""), syntax, tokens });
    learnCommands(doc.get("subcommands"));
  }
}

function helpFor(raw) {
  const wanted = raw.toUpperCase(), found = [...catalogue].filter(([name]) => `${name} `.startsWith(`${wanted} `));
  const pages = found.map(([name, { syntax, summary }]) => `${name} ${syntax}\n  ${summary}`);
  return pages.join("\n") || `There is no command ${label(raw)}.`;
}

/** The command that a line names, the word that is being typed, and the words that it may become. */
function completionsOf(line) {
  const words = line.trimStart().split(/\s+/), last = words.pop(), before = words.join(" ").toUpperCase();
  const upper = [...words, last].map(word => word.toUpperCase());
  const name = [upper.slice(0, 2).join(" "), upper[0]].find(name => catalogue.has(name));
  const below = [...catalogue.keys()].filter(name => name.split(" ").slice(0, -1).join(" ") === before);
  const fixed = below.length ? below.map(name => name.split(" ").at(-1)) : [...catalogue.get(name)?.tokens ?? []];
  const inCase = word => (/[a-z]/.test(last || line) ? word.toLowerCase() : word);
  const found = fixed.filter(word => word.startsWith(last.toUpperCase())).sort().map(inCase);
  // The keys that the tree has found, as far as they need no quotes.
  const isKey = key => key.startsWith(last) && /^[!#-&(-~]+$/.test(key);
  const keys = below.length || !last ? [] : [...search?.names ?? []].filter(isKey).sort();
  return { name, last, found: last || below.length ? [...keys, ...found] : [] };
}

function drawHint() {
  const line = byId("line").value, { name, last, found } = completionsOf(line), command = catalogue.get(name);
  const others = line.trim() ? found.filter(word => word !== last) : [];
  write(byId("syntax"), command ? `${name} ${command.syntax}` : "");
  write(byId("summary"), command?.summary ?? "");
  write(byId("completions"), others.slice(0, 30).join("   "));
}

/** Completes the last word as far as it is certain. False if that adds nothing. */
function complete() {
  const input = byId("line"), { last, found } = completionsOf(input.value);
  if (!input.value.trim() || found.length === 0) return false;
  let common = found[0];
  for (const word of found) while (!word.startsWith(common)) common = common.slice(0, -1);
  if (found.length === 1) common += " ";
  if (common.length > last.length) input.value = input.value.slice(0, input.value.length - last.length) + common;
  return common.length > last.length;
}

function typeInConsole(event) {
  const input = byId("line"), step = { ArrowUp: -1, ArrowDown: 1 }[event.key];
  const hasSelection = input.selectionStart !== input.selectionEnd;
  if (event.isComposing) return;
  if (event.key === "Enter") {
    runLine(input.value);
    input.value = "";
  } else if (step) {
    typed.at = Math.max(0, Math.min(typed.lines.length, typed.at + step));
    input.value = typed.lines[typed.at] ?? "";
  } else if (event.key === "c" && event.ctrlKey && !hasSelection && !byId("interrupt").hidden) {
    resetConsole("Stopped.");
  } else if (event.key !== "Tab" || event.shiftKey || !complete()) {
    // A Tab that completes nothing moves the focus, so that the keyboard is not trapped here.
    return;
  }
  event.preventDefault();
  drawHint();
}

async function enterConsole() {
  drawPrompt();
  byId("line").focus();
  if (catalogue.size === 0) learnCommands(await session.maybe("COMMAND", "DOCS"));
  drawHint();
}

function startConsole() {
  terminal.onReply = noteReply;
  terminal.databaseToSelect = () => promptState.database;
  terminal.onLost = () => resetConsole("The connection has ended.");
  byId("line").onkeydown = typeInConsole;
  byId("line").oninput = drawHint;
  byId("interrupt").onclick = () => {
    resetConsole("Stopped.");
    byId("line").focus();
  };
}

