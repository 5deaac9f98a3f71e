// ---------------------------------------------------------------------------------------------------- Memory
//
// The largest keys, and the memory by key prefix. Each group takes a sample of its keys (`key_sample.rs`), only when
// the user asks. The page scales each sample to its group, and adds them up.

/// <reference path="globals.d.ts" />
/* global Refusal, add, addButton, addRow, addTable, attempt, byId, bytes, counted, database, hex, home, label, login,
   number, percentEncoded, replace, showBytes, showType, write */
/* exported enterMemory, forgetSample, startMemory */

/** The most rows of each table. */
const MEMORY_ROWS = 50;

/**
 * The sums of some keys. `name` is bytes, and is cut if `name_bytes` is more than its length.
 * @typedef {{name: string, name_bytes: number, keys: number, bytes: number, cold_bytes: number}} KeySums
 */

/**
 * The response of `/api/sample`.
 * @typedef {object} KeySample
 * @property {number} population
 * @property {number} examined
 * @property {number} permitted
 * @property {boolean} is_complete
 * @property {KeySums} total
 * @property {KeySums[]} prefixes
 * @property {(KeySums & {type: string | null})[]} largest
 */

/** The bytes with which the shown keys begin. */
let samplePrefix = "";
/** Counts the samples. The response to any but the latest one is dropped. */
let sampleCount = 0;

/**
 * @param {number | null} group Null in a cluster of one group.
 * @returns {Promise<KeySample | string>} A sample, or a sentence that says why another group has sent none.
 */
async function fetchSample(group) {
  const query = `db=${database}&prefix=${[...samplePrefix].map(hex).join("")}${group ? `&group=${group}` : ""}`;
  // Without the header, the browser sends the login of the page.
  const headers = new Headers(login ? { Authorization: `Basic ${btoa(login.join(":"))}` } : {});
  const response = await fetch(`${location.origin}/api/sample?${query}`, { headers }).catch(() => {
    throw new Refusal("This node does not answer. The page of any other member shows the same data.");
  });
  if (response.ok) return response.json();
  const reason = (await response.text()).trim();
  if (response.status === 502) return `Group ${group} is not in the sample: ${reason}.`;
  throw new Refusal(reason);
}

/** The groups that own slots. */
async function groupsToSample() {
  // A page that was opened at this view has not heard of the groups yet.
  for (let waits = 0; !home.view && waits < 200; waits++) await new Promise(resolve => setTimeout(resolve, 50));
  if (!home.view) throw new Refusal("This node has not reported its groups.");
  /** @type {PageGroup[]} */
  const listed = home.view.groups ?? [];
  return listed.length > 1 ? listed.filter(group => group.slots.length > 0).map(group => group.id) : [null];
}

async function enterMemory() {
  const own = ++sampleCount;
  write(byId("sample"), "Taking a sample…");
  try {
    const results = await Promise.all((await groupsToSample()).map(fetchSample));
    if (own !== sampleCount) return;
    const samples = results.filter(result => typeof result !== "string");
    write(byId("sample-gaps"), results.filter(result => typeof result === "string").join(" "));
    write(byId("sample"), describeSamples(samples));
    drawPrefixes(samples);
    drawLargest(samples);
  } catch (error) {
    if (own !== sampleCount) return;
    forgetSample();
    throw error;
  }
}

/** Removes the figures of another user or database. */
function forgetSample() {
  sampleCount++;
  samplePrefix = "";
  for (const id of ["sample", "sample-gaps"]) write(byId(id), "");
  for (const id of ["prefixes", "prefix-tools", "largest"]) byId(id).replaceChildren();
}

/** @param {KeySample[]} samples */
function describeSamples(samples) {
  const sum = (/** @type {"population" | "examined" | "permitted"} */ name) => {
    return samples.reduce((all, sample) => all + sample[name], 0);
  };
  const size = samples.every(sample => sample.is_complete)
    ? `The sample has all ${counted(sum("examined"), "key")}.`
    : `The sample has ${number(sum("examined"))} of ${counted(sum("population"), "key")}. `
      + "The sums are estimates, and larger keys may be outside the sample.";
  const isLimited = sum("permitted") < sum("examined");
  return isLimited ? `${size} This user may measure ${number(sum("permitted"))} of the sampled keys.` : size;
}

/**
 * The estimated sums of all groups: by prefix, the largest first, and in total.
 * @param {KeySample[]} samples
 */
function estimatePrefixes(samples) {
  /** @type {(name: string) => KeySums} */
  const noKeys = name => ({ name, name_bytes: name.length, keys: 0, bytes: 0, cold_bytes: 0 });
  /** @type {Map<string, KeySums>} */
  const byName = new Map(), total = noKeys("");
  for (const sample of samples) {
    const factor = sample.is_complete ? 1 : sample.population / Math.max(1, sample.examined);
    addSums(total, sample.total, factor);
    for (const sums of sample.prefixes) {
      const all = byName.get(sums.name) ?? noKeys(sums.name);
      byName.set(sums.name, addSums(all, sums, factor));
    }
  }
  return { prefixes: [...byName.values()].sort((a, b) => b.bytes - a.bytes), total };
}

/**
 * @param {KeySums} into
 * @param {KeySums} sums
 * @param {number} factor
 */
function addSums(into, sums, factor) {
  into.keys += factor * sums.keys;
  into.bytes += factor * sums.bytes;
  into.cold_bytes += factor * sums.cold_bytes;
  return into;
}

/** @param {string} prefix */
function showPrefix(prefix) {
  samplePrefix = prefix;
  return enterMemory();
}

/** @param {KeySample[]} samples */
function drawPrefixes(samples) {
  const tools = new DocumentFragment(), content = new DocumentFragment();
  if (samplePrefix) {
    showBytes(add(tools, "span", { class: "bytes" }), samplePrefix, { most: 60 });
    addButton(tools, "Up", () => showPrefix(samplePrefix.replace(/[^:]*:$/, "")));
  }
  replace(byId("prefix-tools"), tools);
  const { prefixes, total } = estimatePrefixes(samples), shown = prefixes.slice(0, MEMORY_ROWS);
  if (total.keys === 0) {
    add(content, "p", { class: "hollow" }, "No key to show.");
    return replace(byId("prefixes"), content);
  }
  const hasCold = total.cold_bytes > 0, about = samples.every(sample => sample.is_complete) ? "" : "≈ ";
  const body = addTable(content, ["Prefix", "#Keys", "#Size", ...hasCold ? ["#On disk"] : [], "#Share"]);
  /** @type {(name: Node, sums: KeySums) => void} */
  const addSumsRow = (name, sums) => {
    // The rest is a difference of estimates, so it may be a little below zero.
    const sizes = [sums.bytes, ...hasCold ? [sums.cold_bytes] : []].map(size => bytes(Math.max(0, Math.round(size))));
    const figures = [number(sums.keys), ...sizes].map(figure => about + figure);
    addRow(body, [name, ...figures, `${Math.round(100 * sums.bytes / total.bytes)} %`]);
  };
  for (const sums of shown) {
    const cell = new DocumentFragment(), attributes = { class: "bytes", "data-name": label(sums.name) };
    showBytes(addButton(cell, "", () => showPrefix(sums.name), attributes), sums.name);
    addSumsRow(cell, sums);
  }
  const rest = shown.reduce((left, sums) => addSums(left, sums, -1), { ...total });
  if (rest.keys >= 0.5) addSumsRow(add(new DocumentFragment(), "i", { class: "faint" }, "other keys"), rest);
  replace(byId("prefixes"), content);
}

/** @param {KeySample[]} samples */
function drawLargest(samples) {
  const keys = samples.flatMap(sample => sample.largest).sort((a, b) => b.bytes - a.bytes).slice(0, MEMORY_ROWS);
  const content = new DocumentFragment();
  if (keys.length === 0) {
    add(content, "p", { class: "hollow" }, "No key to show.");
    return replace(byId("largest"), content);
  }
  const hasCold = keys.some(key => key.cold_bytes > 0);
  const body = addTable(content, ["Key", "Type", "#Size", ...hasCold ? ["#On disk"] : []]);
  for (const key of keys) {
    const name = new DocumentFragment(), isCut = key.name_bytes > key.name.length;
    // The start of a name would lead to another key.
    const link = { href: `#/keys?db=${database}&key=${percentEncoded(key.name)}` };
    showBytes(add(name, isCut ? "span" : "a", { class: "bytes", ...!isCut && link }), key.name);
    if (isCut) add(name, "i", { class: "faint" }, `… ${bytes(key.name_bytes)}`);
    const badge = add(new DocumentFragment(), "small", { class: "type" });
    showType(badge, key.type ?? "?");
    addRow(body, [name, badge, bytes(key.bytes), ...hasCold ? [bytes(key.cold_bytes)] : []]);
  }
  replace(byId("largest"), content);
}

function startMemory() {
  byId("sample-again").onclick = () => attempt(enterMemory);
}

