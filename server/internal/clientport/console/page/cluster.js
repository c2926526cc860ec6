// Polls the state of the cluster and shows it.

import { signIn } from "./account.js";
import { getJSON, hasEnded, inSession, needsSignIn } from "./api.js";
import { backupLine } from "./backups.js";
import { button, byId, el, fact, fill, icon, notice, update } from "./dom.js";
import { clock, number } from "./format.js";
import { clusterHealth, committed, lagText, leaderOf, reasons, voters } from "./health.js";
import { consoleLink, membersTable } from "./members.js";
import { showEnded } from "./session.js";
import { showEvents } from "./timeline.js";

/** @import { View } from "./health.js" */

// A failure must show within two seconds. The member that serves the page waits up to a second for
// the other members, so it counts as unreachable only after a longer silence. Requests for the status
// overlap, so that a member that hangs does not delay showing a second failure.
const statusIntervalMs = 400;
const maxStatusRequests = 3; // in flight; a browser opens at most six connections to a member
const silenceMs = 1400;
const detailsIntervalMs = 2000;
const timeoutMs = 10_000;

/** @type {View | undefined} */
let view;
/** @type {import("./members.js").Disk[]} */
let disks = [];
/** @type {import("./backups.js").Backups | undefined} Undefined if the last request for them failed. */
let backups;
let lastResponse = new Date();
/** The number of the last request for the status, and of the last one whose response was shown. */
const requests = { sent: 0, shown: 0 };

/** Starts to keep the cluster view and the badge in the top bar up to date. */
export function watchCluster() {
  poll(statusIntervalMs, loadStatus, maxStatusRequests);
  poll(detailsIntervalMs, async () => showEvents(await get("v1/events")));
  poll(detailsIntervalMs, async () => (disks = await get("v1/disk?cluster=1")));
  poll(detailsIntervalMs, async () => (backups = await get("v1/backup").catch(() => undefined)));
}

/**
 * Calls load repeatedly while the tab is visible, with at most maxInFlight calls at a time.
 * @param {number} intervalMs
 * @param {() => Promise<unknown>} load
 */
async function poll(intervalMs, load, maxInFlight = 1) {
  let inFlight = 0;
  for (;;) {
    if (inFlight < maxInFlight) {
      inFlight++;
      // Errors are ignored here, because loadStatus shows when the member does not respond.
      Promise.allSettled([load()]).then(() => inFlight--);
    }
    await new Promise((resolve) => setTimeout(resolve, intervalMs));
    if (document.hidden) {
      document.title = "muster"; // the health in the title would get out of date
      await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
    }
  }
}

/** @param {string} path */
const get = (path) => getJSON(path, AbortSignal.timeout(timeoutMs));

async function loadStatus() {
  const request = ++requests.sent;
  const outdated = () => request < requests.shown;
  /** @param {unknown} [error] */
  function fail(error) {
    if (outdated()) return;
    if (hasEnded(error)) showEnded(true);
    else if (needsSignIn(error)) showSignedOut();
    else showOffline();
  }
  // A timer can fire before a waiting response is handled, if the page was busy with a large value.
  const graceMs = 50;
  let silence = setTimeout(checkSilence, silenceMs - graceMs);
  function checkSilence() {
    // On a slow connection, responses to earlier requests keep arriving while this one is in flight.
    const leftMs = lastResponse.getTime() + silenceMs - graceMs - Date.now();
    silence = leftMs > 0 ? setTimeout(checkSilence, leftMs) : setTimeout(fail, graceMs);
  }
  const response = await get("console/api/cluster").catch(fail);
  clearTimeout(silence);
  if (!response || outdated()) return;
  requests.shown = request;
  showEnded(false);
  lastResponse = new Date();
  view = { status: response.status, why: response.why, offline: false };
  update(byId("offline"));
  show(view);
}

/** Replaces the cluster view on an address that shows it only to users. */
function showSignedOut() {
  view = undefined;
  lastResponse = new Date();
  document.title = "muster";
  for (const id of ["offline", "health", "members", "reasons"]) update(byId(id));
  if (byId("summary").querySelector("button")) return;
  fill(byId("summary"), el("h1", {}, "Sign in to see the cluster"), button("Sign in", signIn, "primary"));
}

function showOffline() {
  if (!view) return update(byId("offline"), notice("bad", "The member does not respond. This page keeps trying."));
  const { members, from } = view.status;
  const others = members
    .filter((m) => m.id !== from && !inSession)
    .flatMap((m, i) => [i ? ", " : " Open the console of ", consoleLink(m)]);
  const text = `${view.why.node}, which serves this page, has not responded since ${clock.format(lastResponse)}. This page keeps trying.`;
  update(byId("offline"), notice("bad", text, ...others));
  show({ ...view, offline: true });
}

/** @param {View} view */
function show(view) {
  const { tone, label, detail } = clusterHealth(view);
  if (!document.hidden) document.title = `${label} · ${view.status.cluster}`;
  update(byId("health"), el("span", `badge dot ${tone}`, label));
  update(
    byId("summary"),
    el("div", `verdict ${tone}`, icon(tone), el("div", {}, el("h1", {}, label), el("p", "muted", detail))),
    facts(view),
    ports(view),
    zones(view),
    !view.offline && backups && el("dl", "facts line", fact("Backups", ...withCode(backupLine(backups, Date.now())))),
  );
  update(byId("members"), membersTable(view, disks));
  update(byId("reasons"), reasonList(view));
}

/** @param {View} view */
function facts(view) {
  const name = fact("Cluster", view.status.cluster);
  if (view.offline || !view.status.members.length) return el("dl", "facts", name);
  const { all, up } = voters(view);
  return el(
    "dl",
    "facts",
    name,
    fact("Leader", leaderOf(view)?.name ?? "none"),
    fact("Voters up", `${up} of ${all}`),
    fact("Term", number(view.status.term)),
    fact("Log index", number(committed(view))),
  );
}

/**
 * Returns how the ports of the members are protected.
 * @param {View} view
 */
function ports({ offline, status: { protection } }) {
  if (offline || !protection?.clients || !protection.peers) return "";
  return el("dl", "facts line", fact("Client port", protection.clients.text), fact("Peer port", protection.peers.text));
}

/**
 * Returns the lag of each zone.
 * @param {View} view
 */
function zones({ offline, status }) {
  if (offline || !status.zones) return "";
  const items = status.zones.map((z) =>
    fact(z.zone ? `Zone ${z.zone}` : "No zone", `${z.standby ? "standby" : "voting"}, ${lagText(z.lag)}`),
  );
  return el("dl", "facts line", ...items);
}

/** @param {View} view */
function reasonList(view) {
  if (view.offline) return el("p", "empty", `Unknown while ${view.why.node} does not respond.`);
  const items = reasons(view).map((r) =>
    el(
      "li",
      {},
      el("p", {}, r.text.includes("this node") && el("strong", {}, `${r.names.join(", ")}: `), ...withCode(r.text)),
      r.way_out && el("p", "way-out", el("strong", {}, "Way out: "), ...withCode(r.way_out)),
      el("small", {}, el("code", {}, r.code), ` · ${r.severity} · reported by ${r.names.join(", ")}`),
    ),
  );
  return items.length ? el("ul", {}, ...items) : el("p", "empty", icon("good"), "The cluster waits for nothing.");
}

/**
 * Turns the commands between backticks into <code> elements.
 * @param {string} text
 */
const withCode = (text) => text.split(/`([^`]+)`/).map((part, i) => (i % 2 ? el("code", {}, part) : part));
