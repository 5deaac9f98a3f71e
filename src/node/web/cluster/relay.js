// ---------------------------------------------------------------------------------------------------- Relay
//
// A browser sends its login only to the node that has asked for it, and a firewall may hide the others. The page's own
// node then relays their events. The browser keeps trying its own streams, because those outlive that node.

/// <reference path="../data/globals.d.ts" />
/* global HOUR, SILENCE_MS, STALE_MS, farNodes, home, isLive, nodes, recall, receiveEvent, receiveView, redraw */
/* exported updateRelay */

/** A member is relayed if the browser's own stream has brought nothing for this time. */
const RELAY_AFTER_MS = 1500;
/** The pause after the relay has failed. */
const RELAY_RETRY_MS = 1000;

/**
 * The one stream of all relayed members.
 * @type {{source: EventSource | null, names: string, heard: number, failed: number}}
 */
const relay = { source: null, names: "", heard: 0, failed: -Infinity };

/** @param {string} name `ID` in the page's own group, and `GROUP/ID` in another. */
const memberNamed = name => farNodes.get(name) ?? nodes.get(Number(name));

/** Opens, replaces or closes the relay, so that it has the members which the browser does not hear. */
function updateRelay() {
  const now = performance.now();
  const isUnheard = (/** @type {PageNode} */ node) => node.refused || now - node.heard_directly > RELAY_AFTER_MS;
  const wanted = [...nodes, ...farNodes].filter(([, node]) => node !== home && isUnheard(node));
  const names = wanted.map(([name]) => String(name)).sort();
  // A connection may be lost without an error.
  const isStale = now - relay.heard > STALE_MS && wanted.some(([, node]) => node.isRelayed);
  if (names.join() === relay.names && !isStale) return;
  // Without its own node the page could not open another relay.
  if (!isLive(home) || now - relay.failed < RELAY_RETRY_MS) return;
  closeRelay();
  if (names.length > 0) openRelay(names);
}

function closeRelay() {
  relay.source?.close();
  Object.assign(relay, { source: null, names: "" });
}

/** @param {string[]} names */
function openRelay(names) {
  const source = new EventSource(`/events/members?of=${names.join()}&history=${HOUR.seconds}`);
  Object.assign(relay, { source, names: names.join(), heard: performance.now() });
  source.onerror = () => {
    closeRelay();
    relay.failed = performance.now();
  };
  for (const name of names) {
    for (const [event, receive] of Object.entries(RELAYED_EVENTS)) {
      source.addEventListener(`${name} ${event}`, ({ data }) => {
        const node = memberNamed(name);
        relay.heard = performance.now();
        // Both streams run for a moment after the browser's own has come back.
        const isDirect = node && !node.refused && relay.heard - node.heard_directly < SILENCE_MS;
        if (node && !isDirect) receive(node, data);
      });
    }
  }
}

/** @type {Record<string, (node: PageNode, data: string) => void>} */
const RELAYED_EVENTS = {
  history: (node, data) => recall(node, JSON.parse(data)),
  state(node, data) {
    Object.assign(node, { isRelayed: true, heard: performance.now() });
    receiveView(node, JSON.parse(data));
  },
  message(node, data) {
    if (!node.isFar) receiveEvent(node, JSON.parse(data));
  },
  gone(node) {
    Object.assign(node, { isRelayed: false, heard: -Infinity, refused_at: performance.now() });
    redraw(true);
  },
};

