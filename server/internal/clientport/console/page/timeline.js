// Shows the member's events, which include the failures and recoveries of all members.

import { byId, el, update } from "./dom.js";
import { clock } from "./format.js";

/** @typedef {{time: string, kind: string, text: string, event: {seen_by?: string}}} Event */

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
  member_restarted: "warn",
  member_paused: "warn",
  quorum_lost: "bad",
  quorum_regained: "good",
  alarm_raised: "bad",
  alarm_cleared: "good",
  stopped: "bad",
  conflict_two_clusters: "bad",
  conflict_reformed_twice: "bad",
  conflict_logs_differ: "bad",
};

const calendar = new Intl.DateTimeFormat(undefined, { month: "short", day: "numeric" });

/** @param {Event[]} events The response to /v1/events. */
export function showEvents(events) {
  const items = events.toReversed().map(item);
  update(
    byId("events"),
    ...items,
    !items.length && el("li", "empty", "Nothing has happened since this member started."),
  );
}

/** @param {Event} event */
function item(event) {
  const time = new Date(event.time);
  const source = event.kind.replaceAll("_", " ") + (event.event.seen_by ? ` · seen by ${event.event.seen_by}` : "");
  return el(
    "li",
    tones[event.kind] ?? "",
    el("time", { datetime: time.toISOString() }, clock.format(time), el("small", {}, calendar.format(time))),
    el("div", {}, event.text, el("small", {}, source)),
  );
}
