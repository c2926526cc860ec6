// Shows the member's events, together with the failures and recoveries that this page has seen.

import { byId, el, update } from "./dom.js";
import { clock } from "./format.js";
import { isDown } from "./health.js";

/** @typedef {{time: string, kind: string, text: string}} Event */

const maxEvents = 200;

/** @type {Record<string, string>} */
const tones = {
  founded: "good",
  joined: "good",
  promoted: "good",
  member_up: "good",
  leader_changed: "info",
  demoted: "warn",
  member_removed: "warn",
  peer_refused: "warn",
  name_conflict: "warn",
  leader_slow: "warn",
  disk_space: "warn",
  disk_stalled: "warn",
  apply_stalled: "warn",
  damage_repaired: "good",
  damage_found: "bad",
  member_down: "bad",
  stopped: "bad",
  conflict_two_clusters: "bad",
  conflict_reformed_twice: "bad",
  conflict_logs_differ: "bad",
};

const calendar = new Intl.DateTimeFormat(undefined, { month: "short", day: "numeric" });

/** @type {Event[]} */
let recorded = [];
/** @type {Event[]} */
let observed = [];
/**
 * Whether each member was down in the previous view, by ID.
 * @type {Map<string, boolean>}
 */
const wasDown = new Map();

/** @param {Event[]} events The response to /v1/events. */
export function showEvents(events) {
  recorded = events;
  const all = [...recorded, ...observed].sort((a, b) => Date.parse(a.time) - Date.parse(b.time));
  const items = all.slice(-maxEvents).reverse().map(item);
  update(
    byId("events"),
    ...items,
    !items.length && el("li", "empty", "Nothing has happened since this member started."),
  );
}

/**
 * Adds an event for each member that has failed or recovered since the last call.
 * @param {import("./health.js").View} view
 */
export function observe(view) {
  for (const m of view.status.members) {
    const down = isDown(view, m);
    if (wasDown.get(m.id) === !down) {
      const [kind, change] = down ? ["member_down", "stopped responding"] : ["member_up", "responds again"];
      observed = [...observed.slice(-maxEvents), { time: new Date().toISOString(), kind, text: `${m.name} ${change}` }];
      showEvents(recorded);
    }
    wasDown.set(m.id, down);
  }
}

/** @param {Event} event */
function item(event) {
  const time = new Date(event.time);
  const source = observed.includes(event) ? "seen by this page" : event.kind.replaceAll("_", " ");
  return el(
    "li",
    tones[event.kind] ?? "",
    el("time", { datetime: time.toISOString() }, clock.format(time), el("small", {}, calendar.format(time))),
    el("div", {}, event.text, el("small", {}, source)),
  );
}
