// ---------------------------------------------------------------------------------------------------- Keys
//
// The tree of the keys, by ":". The page scans some thousand names, and asks for the type, the size and the deadline
// only of the keys that it shows.

/** One search ends after this many keys or this time. A button goes on with it. */
const SCAN_KEYS = 5000, SCAN_MS = 1500;
/** The rows of a folder that are shown at first, and that each "more" adds. */
const FOLDER_ROWS = 100;
/** Below this depth, a colon begins no further folder. */
const DEPTH_MAX = 12;

const collator = new Intl.Collator("en", { numeric: true });

/** The current search: `{pattern, cursor, names, facts, skipped}`. Replies for an earlier one are dropped. */
let search = null;
/** The open folders by their prefixes, each with the number of rows that it shows. */
const openFolders = new Map();
/** The rows of the tree, from top to bottom: `{id, depth, key | prefix | more, element}`. */
let treeRows = [];
/** The id of the row that Tab leads to. */
let activeRow = null;

/** A text with `*`, `?` or `[` is a pattern. Any other text is a part of a name. */
const patternOf = text => (/[*?[]/.test(text) ? encode(text) : `*${encode(text).replaceAll("\\", "\\\\")}*`);

async function findKeys() {
  clearTimeout(findKeys.timer);
  const pattern = patternOf(byId("filter").value);
  const own = search = { pattern, cursor: "0", names: new Set(), facts: new Map(), skipped: new Map() };
  try {
    await scanOn();
  } catch (error) {
    if (own === search) forgetKeys();
    throw error;
  }
}

const enterKeys = () => search ?? findKeys();

function forgetKeys() {
  [search, treeRows] = [null, []];
  byId("tree").replaceChildren();
  write(byId("found"), "");
  byId("skipped").hidden = true;
  byId("scan-on").hidden = true;
}

/**
 * The next page of a search. The cursor of SCAN is a slot, and a page ends with the slots of its group. So the page
 * of a group that does not serve can be left out: it is empty, and ends behind that group's range.
 */
async function nextPage(own) {
  // A page that was opened at this view has not heard yet which groups serve.
  for (let waits = 0; !home.view && waits < 20; waits++) await new Promise(resolve => setTimeout(resolve, 50));
  const skip = () => {
    const slot = Number(own.cursor);
    for (const group of stalledGroups(home.view)) {
      const range = group.slots.find(([first, last]) => first <= slot && slot <= last);
      if (!range) continue;
      own.skipped.set(group.id, stallOf(group));
      return [String((range[1] + 1) % SLOTS), []];
    }
    return null;
  };
  // The node may find out that a group is down only while SCAN waits for it.
  return skip() ?? session.call("SCAN", own.cursor, "MATCH", own.pattern, "COUNT", 1000).catch(error => {
    return (error.message.startsWith("CLUSTERDOWN") && skip()) || Promise.reject(error);
  });
}

async function scanOn() {
  const own = search, most = own.names.size + SCAN_KEYS, until = performance.now() + SCAN_MS;
  let isOver;
  do {
    const skips = own.skipped.size, [cursor, names] = await nextPage(own);
    if (own !== search) return;
    own.cursor = cursor;
    for (const name of names) own.names.add(name);
    // The wait for a group that is down must not end the search before it has reached the others.
    isOver = performance.now() >= until && own.skipped.size === skips;
  } while (own.cursor !== "0" && own.names.size < most && !isOver);
  // DBSIZE needs all groups.
  own.total = own.cursor === "0" || stalledGroups(home.view).length > 0 ? null : await session.maybe("DBSIZE");
  if (own === search) drawTree();
}

/** The rows for these keys, which all begin with `prefix`. A folder would hide a single key for nothing. */
function rowsBelow(prefix, names, depth) {
  const folderOf = name => name.slice(0, depth < DEPTH_MAX ? name.indexOf(":", prefix.length) + 1 : 0);
  const folders = [], keys = [];
  for (const [folder, inside] of Map.groupBy(names, folderOf)) {
    if (folder && inside.length > 1) folders.push({ id: `folder ${folder}`, prefix: folder, inside });
    else for (const key of inside) keys.push({ id: `key ${key}`, key });
  }
  const inOrder = rows => rows.sort((a, b) => collator.compare(a.id, b.id));
  const all = [...inOrder(folders), ...inOrder(keys)], most = openFolders.get(prefix) ?? FOLDER_ROWS;
  const shown = all.slice(0, most);
  // It has the id of the first hidden row, so that this row gets the focus when it appears.
  if (all.length > most) shown.push({ id: all[most].id, more: all.length - most });
  return shown.flatMap(row => {
    Object.assign(row, { depth, parent: prefix });
    return openFolders.has(row.prefix) ? [row, ...rowsBelow(row.prefix, row.inside, depth + 1)] : [row];
  });
}

function drawTree() {
  const tree = byId("tree"), hadFocus = tree.contains(document.activeElement), content = new DocumentFragment();
  const { names, cursor, total, skipped } = search;
  treeRows = rowsBelow("", [...names], 0);
  for (const row of treeRows) row.element = addTreeRow(content, row);
  tree.replaceChildren(content);
  const active = treeRows.find(row => row.id === activeRow) ?? treeRows[0];
  if (active) activate(active, hadFocus);
  const found = counted(names.size, "key");
  write(byId("found"), cursor === "0" ? found : `${found} so far${total ? `, of ${number(total)}` : ""}`);
  write(byId("skipped"), [...skipped.values()].map(stall => `${stall}: its keys are not shown.`).join(" "));
  byId("skipped").hidden = skipped.size === 0;
  byId("scan-on").hidden = cursor === "0";
}

function addTreeRow(parent, row) {
  const element = add(parent, "div", { role: "treeitem", "aria-level": row.depth + 1, tabindex: -1 });
  element.style.setProperty("--depth", row.depth);
  element.onclick = () => attempt(() => choose(row));
  const name = add(element, "span", { class: "name bytes" });
  if (row.more) {
    add(name, "span", { class: "more" }, `${number(row.more)} more…`);
  } else if (row.prefix) {
    element.setAttribute("aria-expanded", openFolders.has(row.prefix));
    showBytes(name, row.prefix.slice(row.parent.length), { most: 120 });
    add(element, "small", { class: "size" }, counted(row.inside.length, "key"));
  } else {
    element.setAttribute("aria-selected", row.key === shown?.key);
    element.title = label(row.key);
    showBytes(name, row.key.slice(row.parent.length), { most: 120 });
    showFacts(element, row.key);
  }
  return element;
}

/** The type, the size and the deadline of a key. */
async function factsOf(key) {
  const [type, left] = await Promise.all([session.call("TYPE", key), session.maybe("PTTL", key)]);
  const deadline = left !== null && left >= 0 ? performance.now() + left : null;
  return { type, deadline, size: TYPES.has(type) ? await session.maybe(TYPES.get(type).length, key) : null };
}

async function showFacts(element, key) {
  const [time, amount, badge] = ["deadline", "size", "type"].map(name => add(element, "small", { class: name }));
  // SCAN also names keys that this user may not read.
  if (!search.facts.has(key)) search.facts.set(key, factsOf(key).catch(() => ({ type: "?", size: null })));
  const { type, size, deadline } = await search.facts.get(key);
  badge.dataset.type = type;
  write(badge, type === "none" ? "gone" : type);
  if (size !== null) write(amount, type === "string" ? bytes(size) : short(size));
  if (deadline) showDeadline(time, deadline);
}

function activate(row, takesFocus = true) {
  for (const { element } of treeRows) set(element, "tabindex", element === row.element ? 0 : -1);
  activeRow = row.id;
  if (takesFocus) row.element.focus();
}

/** Shows a key, opens or closes a folder, or shows more rows. */
function choose(row) {
  activate(row);
  if (row.more) openFolders.set(row.parent, (openFolders.get(row.parent) ?? FOLDER_ROWS) + FOLDER_ROWS);
  else if (!row.prefix) return showKey(row.key);
  else if (!openFolders.delete(row.prefix)) openFolders.set(row.prefix, FOLDER_ROWS);
  drawTree();
}

/** Adds a key that the user has named to the tree, and opens its folders. */
function reveal(key) {
  search?.names.add(key);
  for (let depth = 0, end = 0; depth < DEPTH_MAX && (end = key.indexOf(":", end) + 1); depth++) {
    if (!openFolders.has(key.slice(0, end))) openFolders.set(key.slice(0, end), FOLDER_ROWS);
  }
  return showKey(key);
}

/** Tells the tree what the view of a key has found out. Without facts, the key is gone. */
function noteKey(key, facts) {
  if (!search?.names.has(key)) return;
  if (facts) {
    search.facts.set(key, facts);
  } else {
    search.names.delete(key);
    const at = treeRows.findIndex(row => row.key === key);
    if (at >= 0) activeRow = (treeRows[at + 1] ?? treeRows[at - 1])?.id;
  }
  drawTree();
}

/** The keys of a tree view (WAI-ARIA Authoring Practices). */
function moveInTree(event) {
  const at = treeRows.findIndex(row => row.element === event.target), row = treeRows[at];
  if (!row || event.altKey || event.ctrlKey || event.metaKey) return;
  const go = to => activate(treeRows[Math.max(0, Math.min(treeRows.length - 1, to))]);
  const isOpen = openFolders.has(row.prefix), above = treeRows.findIndex(other => other.prefix === row.parent);
  const action = {
    ArrowDown: () => go(at + 1),
    ArrowUp: () => go(at - 1),
    PageDown: () => go(at + 15),
    PageUp: () => go(at - 15),
    Home: () => go(0),
    End: () => go(Infinity),
    ArrowRight: () => (isOpen ? go(at + 1) : choose(row)),
    ArrowLeft: () => (isOpen ? choose(row) : go(above < 0 ? at : above)),
    Enter: () => choose(row),
    " ": () => choose(row),
    Delete: () => row.key !== undefined && askDelete(row.key),
  }[event.key];
  if (!action) return;
  event.preventDefault();
  attempt(action);
}

function startKeys() {
  byId("tree").onkeydown = moveInTree;
  byId("filter").oninput = () => {
    clearTimeout(findKeys.timer);
    findKeys.timer = setTimeout(attempt, 250, findKeys);
  };
  byId("filter").onkeydown = event => {
    if (event.key === "Enter") attempt(findKeys);
    if (event.key !== "ArrowDown" || treeRows.length === 0) return;
    event.preventDefault();
    activate(treeRows[0]);
  };
  byId("scan-on").onclick = () => attempt(scanOn);
  byId("new-key").onclick = askNewKey;
  byId("reload").onclick = () => attempt(() => Promise.all([findKeys(), countDatabases(), shown && loadKey()]));
}

