// ---------------------------------------------------------------------------------------------------- Table
//
// One row for each member of each group. A figure that the page does not know is a dash, and never an old value.

/// <reference path="../data/globals.d.ts" />
/* global NEARLY_FULL, OUT, STATE_WORDS, add, byId, bytes, duration, farNodes, gaugesOf, home, isLive, number, set,
   timeSpan, write */
/* exported drawNodeTable */

/**
 * @typedef {object} NodeRow
 * @property {number} id
 * @property {number} [group] Only with several groups.
 * @property {string} address
 * @property {string} state A role, or why the member's view is missing.
 * @property {string | null | undefined} zone
 * @property {any} view The member's current view, or null.
 * @property {any} leaderView The current view of its group's leader, or null.
 */

/** @typedef {{text: string, level?: string}} NodeCell */

/** @type {NodeCell} */
const MISSING_CELL = { text: "–", level: "missing" };

/** From this delay on, a lag has the colour of a warning. */
const LATE_MS = 1000;

/**
 * @template Value
 * @param {Value | null | undefined} value
 * @param {(value: Value) => string} format
 * @returns {NodeCell}
 */
const nodeCell = (value, format = String) => (value == null ? MISSING_CELL : { text: format(value) });

/** @type {{title: string, isFigure?: boolean, cellOf: (row: NodeRow) => NodeCell}[]} */
const NODE_COLUMNS = [
  { title: "Group", cellOf: ({ group }) => nodeCell(group) },
  { title: "Node", cellOf: ({ id }) => nodeCell(id) },
  { title: "Address", cellOf: ({ address }) => nodeCell(address) },
  { title: "Role", cellOf: roleCell },
  { title: "Zone", cellOf: ({ zone }) => nodeCell(zone) },
  { title: "Version", cellOf: ({ view }) => nodeCell(view?.version) },
  { title: "Uptime", isFigure: true, cellOf: ({ view }) => nodeCell(view?.uptime_s, s => timeSpan(s * 1000)) },
  { title: "Lag", isFigure: true, cellOf: lagCell },
  { title: "Memory", isFigure: true, cellOf: ({ view }) => usageCell(view, "memory", view?.memory_full) },
  { title: "Disk", isFigure: true, cellOf: ({ view }) => usageCell(view, "disk", view?.disk_full) },
  { title: "Clients", isFigure: true, cellOf: ({ view }) => nodeCell(view?.clients, number) },
];

/**
 * @param {NodeRow} row
 * @returns {NodeCell}
 */
function roleCell({ state }) {
  const level = state === "leader" ? "lead" : OUT.has(state) || state === "lost" ? "bad" : undefined;
  return { text: STATE_WORDS[state] ?? state, level };
}

/**
 * The committed entries that a member has yet to apply. Views of two nodes are never of the same moment, so the leader
 * says how many entries the member's log lacks, and the member says how many entries of its log wait.
 * @param {NodeRow} row
 * @returns {NodeCell}
 */
function lagCell({ id, view, leaderView }) {
  const peer = leaderView?.peers.find((/** @type {{id: number}} */ it) => it.id === id);
  // A new leader knows nothing of the log of a member that is down.
  const end = leaderView?.id === id ? leaderView.last : Math.max(peer?.matched ?? 0, peer?.last ?? 0) || view?.last;
  if (!leaderView || end === undefined) return MISSING_CELL;
  const entries = Math.max(0, leaderView.commit - end) + (view ? Math.max(0, view.commit - view.applied) : 0);
  if (entries === 0) return { text: "0" };
  const delay = view?.lag_ms > 0 ? `, ${duration(view.lag_ms * 1000)}` : "";
  const isLate = !peer?.alive && leaderView.id !== id || view?.lag_ms >= LATE_MS;
  return { text: `${number(entries)} ${entries === 1 ? "entry" : "entries"}${delay}`, level: isLate ? "warn" : "" };
}

/**
 * @param {any} view
 * @param {string} name The name of a gauge.
 * @param {boolean} isFull True if the member refuses writes for lack of this resource.
 * @returns {NodeCell}
 */
function usageCell(view, name, isFull) {
  const { used, limit } = (view && gaugesOf(view).find(gauge => gauge.name === name)) ?? {};
  if (used == null) return MISSING_CELL;
  const level = isFull ? "bad" : limit && used >= NEARLY_FULL * limit ? "warn" : "";
  return { text: limit ? `${bytes(used)} of ${bytes(limit)}` : bytes(used), level };
}

/** @param {PageNode | undefined} node */
const currentViewOf = node => (node && isLive(node) ? node.view : null);

/**
 * A member that is down cannot name its zone, but the page's own node remembers it.
 * @param {PageNode | undefined} node
 * @param {number} id
 * @param {(group: PageGroup) => boolean} isItsGroup
 */
function zoneOf(node, id, isItsGroup) {
  /** @type {PageGroup[]} */
  const listed = home.view?.groups ?? [];
  return node?.view?.zone ?? listed.find(isItsGroup)?.members.find(member => member.id === id)?.zone;
}

/**
 * @param {ClusterPicture} picture
 * @returns {NodeRow[]}
 */
function rowsOfOwnGroup({ all, states, leader, groups }) {
  const group = groups.find(it => it.own)?.id, leaderView = currentViewOf(all.find(node => node.id === leader));
  return all.map(node => {
    const { id, address } = node, state = states.get(id) ?? "lost";
    // A leader that is cut off does not know yet that the others have a new one.
    const isOldLeader = state === "leader" && leader !== id;
    const zone = zoneOf(node, id, it => it.own), view = currentViewOf(node);
    return { id, group, address, state: isOldLeader ? "old leader" : state, zone, view, leaderView };
  });
}

/**
 * @param {PageGroup} group
 * @returns {NodeRow[]}
 */
function rowsOfOtherGroup({ id: group, members, leader, away }) {
  const leaderView = currentViewOf(farNodes.get(`${group}/${leader}`));
  return members.map(({ id, address, standby }) => {
    const node = farNodes.get(`${group}/${id}`), view = currentViewOf(node);
    const gossip = away.includes(id) ? "down" : id === leader ? "leader" : standby ? "standby" : "follower";
    const zone = zoneOf(node, id, it => it.id === group);
    return { id, group, address, state: view?.role ?? gossip, zone, view, leaderView };
  });
}

/** @param {ClusterPicture} picture */
function drawNodeTable(picture) {
  const rows = [...rowsOfOwnGroup(picture), ...picture.groups.filter(group => !group.own).flatMap(rowsOfOtherGroup)];
  rows.sort((a, b) => (a.group ?? 0) - (b.group ?? 0) || a.id - b.id);
  const columns = NODE_COLUMNS.filter(({ title }) => title !== "Group" || picture.groups.length > 0);
  const titles = byId("node-titles"), body = byId("node-rows");
  const classOf = (/** @type {boolean | undefined} */ isFigure) => (isFigure ? "figure" : "");
  if (titles.children.length !== columns.length) {
    titles.replaceChildren();
    body.replaceChildren();
    for (const { title, isFigure } of columns) add(titles, "th", { scope: "col", class: classOf(isFigure) }, title);
  }
  while (body.children.length > rows.length) body.lastChild?.remove();
  for (const [i, row] of rows.entries()) {
    const line = body.children[i] ?? add(body, "tr");
    for (const [at, { title, isFigure, cellOf }] of columns.entries()) {
      const cell = line.children[at] ?? add(line, "td", { class: classOf(isFigure), "data-title": title });
      const { text, level = "" } = cellOf(row);
      write(cell, text);
      set(cell, "data-level", level);
    }
  }
}
