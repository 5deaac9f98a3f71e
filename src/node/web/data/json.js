// ---------------------------------------------------------------------------------------------------- JSON
//
// A JSON document as a tree. The page reads only the rows that it shows, and the text only of short values.
//
// Values stay text from the node to the editor and back. JSON.parse would round integers beyond 2^53, and would move
// members whose names are numbers to the front.

/// <reference path="globals.d.ts" />
/* global CHANGED, PAGE_ROWS, Refusal, WHOLE_BYTES, add, addButton, addBytesField, attempt, bytes, confirmThen, counted,
   label, longField, moveInTree, number, openDialog, session, set, showBytes, thenLoad, transactIf */
/* exported addDocument */

/** A value up to this length, or with this much memory, is read with its row. */
const SHORT_BYTES = 2048;
/** No command returns a part of an object's names. A root with more members stays closed until the user opens it. */
const MEMBERS_UNASKED_MAX = 10000;

const LENGTH_COMMANDS = new Map([["object", "JSON.OBJLEN"], ["array", "JSON.ARRLEN"], ["string", "JSON.STRLEN"]]);

/**
 * What a row shows of a value.
 * @typedef {object} Summary
 * @property {string} type The reply to JSON.TYPE, or "gone".
 * @property {number} size The members, the elements or the bytes of a string.
 * @property {string | null} text The JSON text, if the value is short.
 */

/**
 * A value in the document.
 * @typedef {object} JsonValue
 * @property {string} path
 * @property {string | number | null} step Its name or its index; null for the root.
 * @property {JsonValue | null} container
 * @property {Summary} summary
 * @property {string[]} [names] The names of its members, once they are read.
 */

/**
 * A row of the tree: a value, or a range of the children of a wide one.
 * @typedef {object} JsonRow
 * @property {string} id
 * @property {JsonValue} value
 * @property {[number, number] | null} range The first position, and the one after the last.
 * @property {JsonRow | null} parent
 * @property {number} depth
 * @property {JsonRow[] | null} children Null while the row is closed.
 * @property {HTMLElement} [element]
 */

/**
 * The state of the tree that outlasts a reload of the key.
 * @typedef {object} JsonPlace
 * @property {Set<string>} open The ids of the open rows.
 * @property {string} active The id of the row that Tab leads to.
 * @property {number} activeAt Its position, for the case that the row is gone.
 */

/**
 * Sends a command on one path, and returns its result for that path. Undefined if the path matches nothing.
 * @param {PageSession} link
 * @param {Word[]} words
 */
async function askPath(link, ...words) {
  // RESP3 puts the reply to JSON.TYPE into a second array.
  return [await link.call(...words)].flat(2)[0] ?? undefined;
}

/**
 * The text of the value at a path. It is empty if there is none.
 * @param {PageSession} link
 * @param {string} key
 * @param {string} path
 * @param {string[]} format
 * @returns {Promise<string>}
 */
async function readText(link, key, path, format = []) {
  // The reply is an array of all matches.
  return (await link.call("JSON.GET", key, ...format, path) ?? "[]").slice(1, -1);
}

/**
 * The bytes of a string, or the memory of any other value. No command tells the length of a text without sending it.
 * @param {PageSession} link
 * @param {string} key
 * @param {string} path
 * @param {string} type
 * @returns {Promise<number>}
 */
async function weigh(link, key, path, type) {
  const command = type === "string" ? ["JSON.STRLEN"] : ["JSON.DEBUG", "MEMORY"];
  return await askPath(link, ...command, key, path) ?? 0;
}

/**
 * @param {PageSession} link
 * @param {string} key
 * @param {string} path
 * @returns {Promise<Summary>}
 */
async function summarize(link, key, path) {
  const type = await askPath(link, "JSON.TYPE", key, path) ?? "gone", command = LENGTH_COMMANDS.get(type);
  if (!command) return { type, size: 0, text: await readText(link, key, path) };
  const size = await askPath(link, command, key, path) ?? 0;
  // The count alone rules out a wide value, whose memory the node might have to add up.
  const isShort = size <= SHORT_BYTES && (type === "string" || await weigh(link, key, path, type) <= SHORT_BYTES);
  return { type, size, text: isShort ? await readText(link, key, path) : null };
}

/**
 * The path of a member or an element. A name is bytes, of which JSON.stringify escapes only ASCII.
 * @param {JsonValue} container
 * @param {string | number} step
 */
const pathBelow = (container, step) => `${container.path}[${JSON.stringify(step)}]`;

/** @param {JsonValue} value */
const isContainer = ({ summary }) => summary.type === "object" || summary.type === "array";

/** @param {JsonRow} row */
const canOpen = ({ value }) => isContainer(value) && value.summary.size > 0;

/**
 * @param {JsonRow | null} parent
 * @param {JsonValue} value
 * @param {[number, number] | null} range
 * @returns {JsonRow}
 */
function jsonRow(parent, value, range = null) {
  const id = range ? `${value.path} ${range.join("-")}` : value.path;
  return { id, value, range, parent, depth: parent ? parent.depth + 1 : 0, children: null };
}

/**
 * Reads the rows below a row. More than a page of them become ranges, so few steps lead to any element.
 * @param {string} key
 * @param {JsonRow} row
 * @returns {Promise<JsonRow[]>}
 */
async function readChildren(key, row) {
  const { value } = row;
  if (!row.range) {
    // The value may have changed while its row was closed.
    value.summary = await summarize(session, key, value.path);
    if (!isContainer(value)) return [];
    const isObject = value.summary.type === "object";
    value.names = isObject ? (await session.call("JSON.OBJKEYS", key, value.path))[0] ?? [] : undefined;
  }
  const [first, end] = row.range ?? [0, value.names?.length ?? value.summary.size];
  let stride = 1;
  while (end - first > stride * PAGE_ROWS) stride *= PAGE_ROWS;
  const starts = Array.from({ length: Math.ceil((end - first) / stride) }, (_, at) => first + at * stride);
  if (stride > 1) return starts.map(start => jsonRow(row, value, [start, Math.min(end, start + stride)]));
  return Promise.all(starts.map(async at => {
    const step = value.names?.[at] ?? at, path = pathBelow(value, step);
    return jsonRow(row, { path, step, container: value, summary: await summarize(session, key, path) });
  }));
}

/**
 * Opens a row, and those below it that were open before.
 * @param {string} key
 * @param {JsonRow} row
 * @param {Set<string>} open
 */
async function openRow(key, row, open) {
  const children = await readChildren(key, row);
  await Promise.all(children.filter(it => open.has(it.id) && canOpen(it)).map(it => openRow(key, it, open)));
  // The user may have closed it meanwhile.
  if (open.has(row.id)) row.children = children;
}

/**
 * @param {JsonRow} row
 * @returns {JsonRow[]}
 */
const visibleRows = row => [row, ...(row.children ?? []).flatMap(visibleRows)];

/**
 * @param {HTMLElement} element
 * @param {JsonRow} row
 */
function drawJsonRow(element, row) {
  const { range, value: { step, summary: { type, size, text } } } = row;
  const line = add(element, "span", { class: "name bytes" });
  if (canOpen(row)) set(element, "aria-expanded", row.children !== null);
  if (range) return void add(line, "span", { class: "faint" }, `${number(range[0])}–${number(range[1] - 1)}`);
  if (typeof step === "string") showBytes(add(line, "span", { class: "json-name" }), step, { most: 120 });
  else add(line, "span", { class: "faint" }, String(step ?? "$"));
  line.append("  ");
  if (isContainer(row.value)) {
    if (!row.children) showBytes(add(line, "span", { class: "faint" }), text ?? (type === "array" ? "[…]" : "{…}"));
    add(element, "small", { class: "size" }, counted(size, type === "array" ? "element" : "member"));
  } else if (text) {
    showBytes(add(line, "span", { class: type === "string" ? "json-text" : "json-word" }), text, { most: 240 });
  } else {
    add(line, "i", { class: "faint" }, type === "string" ? `a string of ${bytes(size)}` : "gone");
  }
}

/** The tree of one document, with the buttons that change its active row. */
class JsonTree {
  /** @type {JsonRow[]} */
  rows = [];

  /**
   * @param {ParentNode} content
   * @param {string} key
   * @param {JsonRow} root
   * @param {JsonPlace} place
   */
  constructor(content, key, root, place) {
    this.key = key;
    this.root = root;
    this.active = root;
    this.place = place;
    const bar = add(content, "div", { class: "strip" });
    /** @type {(text: string, shortcut: string, ask: typeof askJsonAdd) => HTMLButtonElement} */
    const button = (text, shortcut, ask) => {
      const attributes = { title: `Key in the tree: ${shortcut}` };
      return addButton(bar, text, () => ask(key, this.active.value), attributes);
    };
    this.edit = button("Edit", "F2", askJsonEdit);
    this.insert = button("Add", "+", askJsonAdd);
    this.remove = button("Remove", "Delete", askJsonRemove);
    this.path = add(bar, "span", { class: "json-path bytes faint" });
    this.element = add(content, "div", { class: "sheet", role: "tree", "aria-label": "Document" });
    this.element.onkeydown = event => this.move(event);
    this.draw();
  }

  draw() {
    const hadFocus = this.element.contains(document.activeElement), content = new DocumentFragment();
    this.rows = visibleRows(this.root);
    for (const row of this.rows) {
      const attributes = { type: "button", role: "treeitem", "aria-level": row.depth + 1, tabindex: -1 };
      const element = row.element = add(content, "button", attributes);
      // Deeper rows would leave no space for their text.
      element.style.setProperty("--depth", String(Math.min(row.depth, 16)));
      element.onclick = () => attempt(() => this.toggle(row));
      element.ondblclick = () => canOpen(row) || this.edit.click();
      drawJsonRow(element, row);
    }
    this.element.replaceChildren(content);
    const { active, activeAt } = this.place, neighbour = this.rows[Math.min(activeAt, this.rows.length - 1)];
    this.activate(this.rows.find(row => row.id === active) ?? neighbour, hadFocus);
  }

  /** @param {JsonRow} row */
  activate(row, takesFocus = true) {
    for (const { element } of [this.active, row]) {
      if (!element) continue;
      const isActive = element === row.element;
      set(element, "tabindex", isActive ? 0 : -1);
      set(element, "aria-selected", isActive);
      // After a reload, `replace` gives the focus to the control with the same name.
      element.dataset.name = isActive ? "active row" : "";
    }
    this.active = row;
    Object.assign(this.place, { active: row.id, activeAt: this.rows.indexOf(row) });
    this.edit.disabled = row.range !== null;
    // The root goes with its key.
    this.remove.disabled = row.range !== null || row.value.container === null;
    this.insert.disabled = !isContainer(row.value) && row.value.container === null;
    this.path.replaceChildren();
    showBytes(this.path, row.value.path, { most: 400 });
    if (takesFocus) row.element?.focus();
  }

  /** @param {JsonRow} row */
  async toggle(row) {
    this.activate(row);
    if (!canOpen(row)) return;
    const { open } = this.place;
    if (row.children) {
      open.delete(row.id);
      row.children = null;
    } else {
      open.add(row.id);
      await openRow(this.key, row, open);
    }
    this.draw();
  }

  /** @param {KeyboardEvent} event */
  move(event) {
    moveInTree(event, {
      rows: this.rows,
      activate: row => this.activate(row),
      choose: row => this.toggle(row),
      isOpen: row => row.children !== null,
      parentOf: row => row.parent,
      actions: {
        Enter: row => (canOpen(row) ? this.toggle(row) : this.edit.click()),
        F2: () => this.edit.click(),
        "+": () => this.insert.click(),
        Delete: () => this.remove.click(),
      },
    });
  }
}

/**
 * Shows the document of the chosen key.
 * @param {ParentNode} content
 * @param {{key: string, json?: JsonPlace}} place
 */
async function addDocument(content, place) {
  const { key } = place, summary = await summarize(session, key, "$");
  const root = jsonRow(null, { path: "$", step: null, container: null, summary });
  const startsOpen = summary.type !== "object" || summary.size <= MEMBERS_UNASKED_MAX;
  place.json ??= { open: new Set(startsOpen ? [root.id] : []), active: root.id, activeAt: 0 };
  if (place.json.open.has(root.id) && canOpen(root)) await openRow(key, root, place.json.open);
  new JsonTree(content, key, root, place.json);
}

/**
 * True if a value still is as its row shows it, as far as `parts` go.
 * @param {PageSession} link
 * @param {string} key
 * @param {JsonValue} value
 * @param {(keyof Summary)[]} parts
 */
async function isAsShown(link, key, { path, summary }, parts = ["type", "size", "text"]) {
  const now = await summarize(link, key, path);
  return parts.every(part => now[part] === summary[part]);
}

/**
 * True if the path of a value still leads to it. A name stays with its member, but an index passes to another element
 * when the array changes before it. So each element on the path must be as it was shown.
 * @param {PageSession} link
 * @param {string} key
 * @param {JsonValue} value
 * @returns {Promise<boolean>}
 */
async function isInPlace(link, key, value) {
  const { container, step, summary } = value;
  if (!container) return true;
  if (typeof step === "number") {
    if (!await isAsShown(link, key, value)) return false;
    // Long elements cannot be told apart without their text, so their array must have kept its length, too.
    if (summary.text === null && !await isAsShown(link, key, container, ["size"])) return false;
  }
  return isInPlace(link, key, container);
}

/**
 * Runs a command, unless another client has moved the value, or has changed what `isUnchanged` checks.
 * @param {string} key
 * @param {JsonValue} value
 * @param {(link: PageSession) => Promise<boolean>} isUnchanged
 * @param {Word[]} command
 */
function changeJson(key, value, isUnchanged, command) {
  return thenLoad(transactIf(key, async link => await isInPlace(link, key, value) && isUnchanged(link), [command]));
}

/**
 * @param {string} key
 * @param {JsonValue} value
 */
async function askJsonEdit(key, value) {
  const { path, summary: { type } } = value;
  if (type === "gone") throw new Refusal(CHANGED);
  if (await weigh(session, key, path, type) > WHOLE_BYTES) {
    throw new Refusal(`The page edits values of up to ${bytes(WHOLE_BYTES)}.`);
  }
  const format = ["INDENT", "  ", "NEWLINE", "\n", "SPACE", " "], old = await readText(session, key, path, format);
  if (old === "") throw new Refusal(CHANGED);
  openDialog(`Edit ${label(path)}`, "Save", fields => {
    // The array of matches has indented the value once. A string has no raw line break that this could touch.
    const read = addBytesField(fields, longField("Value, as JSON", old.replaceAll("\n  ", "\n").slice(1, -1)));
    /** @param {PageSession} link */
    const isUnchanged = async link => await readText(link, key, path, format) === old;
    return () => changeJson(key, value, isUnchanged, ["JSON.SET", key, path, read(), "XX"]);
  });
}

/**
 * Adds a member or an element to this value, or beside it if it holds none.
 * @param {string} key
 * @param {JsonValue} chosen
 */
function askJsonAdd(key, chosen) {
  const value = isContainer(chosen) ? chosen : chosen.container ?? chosen, isArray = value.summary.type === "array";
  openDialog(`Add to ${label(value.path)}`, "Add", fields => {
    const readStep = addBytesField(fields, { title: isArray ? "Index; empty for the end" : "Name" });
    const read = addBytesField(fields, longField("Value, as JSON"));
    return () => (isArray ? addJsonElement : addJsonMember)(key, value, readStep(), read());
  });
}

/**
 * @param {string} key
 * @param {JsonValue} array
 * @param {string} index
 * @param {string} text
 */
function addJsonElement(key, array, index, text) {
  const command = index ? ["JSON.ARRINSERT", key, array.path, index] : ["JSON.ARRAPPEND", key, array.path];
  // The end is the right place whatever others have added. An index is not.
  return changeJson(key, array, link => isAsShown(link, key, array, index ? undefined : ["type"]), [...command, text]);
}

/**
 * @param {string} key
 * @param {JsonValue} object
 * @param {string} name
 * @param {string} text
 */
function addJsonMember(key, object, name, text) {
  const path = pathBelow(object, name);
  return changeJson(key, object, async link => {
    if (await askPath(link, "JSON.TYPE", key, path)) throw new Refusal("The object has this member already.");
    return isAsShown(link, key, object, ["type"]);
  }, ["JSON.SET", key, path, text, "NX"]);
}

/**
 * @param {string} key
 * @param {JsonValue} value
 */
function askJsonRemove(key, value) {
  confirmThen(`Delete ${label(value.path)}?`, "Delete", () => {
    return changeJson(key, value, link => isAsShown(link, key, value), ["JSON.DEL", key, value.path]);
  });
}

