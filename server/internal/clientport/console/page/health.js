// Derives the health of the members and of the cluster from their status and their reasons.

import { count, duration, sentence } from "./format.js";

/** @typedef {{seconds: number, unknown?: boolean}} Lag */
/**
 * @typedef {object} Member MemberLine in package server.
 * @property {string} id
 * @property {string} name
 * @property {string} role
 * @property {"witness" | "replica"} [node_role]
 * @property {boolean} leader
 * @property {string} zone
 * @property {string} client_addr
 * @property {string} peer_addr
 * @property {string} [release]
 * @property {number} match
 * @property {number} committed
 * @property {number} applied
 * @property {number} log_bytes
 * @property {number} [snapshot_sent]
 * @property {number} [snapshot_total]
 * @property {number} [inactive_ms]
 * @property {number} [disk_stalled_ms]
 * @property {number} [apply_stalled_ms]
 * @property {Lag} [lag]
 * @property {string} [err]
 */
/** @typedef {{clients?: {text: string}, peers?: {text: string}}} Protection */
/**
 * @typedef {object} Status
 * @property {string} cluster
 * @property {number} term
 * @property {string} from
 * @property {string} stage
 * @property {Member[]} members
 * @property {{zone: string, standby: boolean, lag: Lag}[]} [zones]
 * @property {Protection} [protection]
 * @property {{copies: number, lacking?: string[], refused?: boolean}} [degraded]
 */
/** @typedef {{code: string, severity: string, text: string, way_out?: string, peer?: string}} Reason */
/** @typedef {{id: string, name: string, err?: string, reasons?: Reason[]}} Report */
/** @typedef {{node: string, reasons: Reason[], survey: {members: Report[], reasons: Reason[]}}} Why */
/** @typedef {{status: Status, why: Why, offline: boolean}} View While offline, the responses are old. */
/** @typedef {{tone: "good" | "warn" | "bad", label: string, detail?: string}} Health */

/**
 * Returns why a member did not respond on its peer port.
 * @param {View} view
 * @param {Member} m
 */
const peerError = (view, m) => view.why.survey.members.find((w) => w.id === m.id)?.err;

/**
 * Reports whether a member gives a reason with the code.
 * @param {View} view
 * @param {Member} m
 * @param {string} code
 */
function hasReason({ status, why }, m, code) {
  const report = m.id === status.from ? why : why.survey.members.find((w) => w.id === m.id);
  return !!report?.reasons?.some((r) => r.code === code);
}

/**
 * Reports whether a member responds to no request.
 * @param {View} view
 * @param {Member} m
 */
export const isDown = (view, m) => (m.id === view.status.from ? view.offline : !!m.err && !!peerError(view, m));

/**
 * Returns the leader, if it responds.
 * @param {View} view
 */
export const leaderOf = (view) =>
  view.offline ? undefined : view.status.members.find((m) => m.leader && !isDown(view, m));

/**
 * Returns the highest log index that is known to be committed.
 * @param {View} view
 */
export const committed = (view) => Math.max(0, ...view.status.members.map((m) => m.committed));

/**
 * Returns by how many log entries a member is behind, or undefined if that is unknown.
 * @param {View} view
 * @param {Member} m
 */
export function lag(view, m) {
  if (view.offline || (m.err && !m.match)) return undefined;
  return Math.max(0, committed(view) - (m.err ? m.match : m.applied));
}

/** The lag above which a member counts as impaired, as in the alert MusterStandbyLagging. */
const maxLagSeconds = 30;

/** @param {Lag} lag */
export const lagText = ({ seconds, unknown }) => `lag ${unknown ? "unknown" : duration(Number(seconds.toFixed(1)))}`;

/**
 * Returns the number of all voters, of those that respond, and of those that a quorum needs.
 * @param {View} view
 */
export function voters(view) {
  const all = view.status.members.filter((m) => m.role === "voter");
  const up = all.filter((m) => !isDown(view, m) && !m.inactive_ms).length;
  return { all: all.length, up, quorum: Math.floor(all.length / 2) + 1 };
}

/**
 * @param {View} view
 * @param {Member} m
 * @returns {Health}
 */
export function memberHealth(view, m) {
  if (isDown(view, m)) return { tone: "bad", label: "Unreachable", detail: m.err };
  if (view.offline) return { tone: "warn", label: "Unknown" };
  if (hasReason(view, m, "disk_full")) return { tone: "bad", label: "Disk full" };
  if (m.disk_stalled_ms || hasReason(view, m, "disk_stalled")) return { tone: "bad", label: "Disk stalled" };
  if (m.apply_stalled_ms || hasReason(view, m, "apply_stalled")) return { tone: "bad", label: "Store stalled" };
  if (peerError(view, m)) return { tone: "warn", label: "Disconnected", detail: peerError(view, m) };
  if (m.snapshot_total) {
    const percent = Math.floor((100 * (m.snapshot_sent ?? 0)) / m.snapshot_total);
    return { tone: "warn", label: "Catching up", detail: `has ${percent}% of a snapshot` };
  }
  if (m.inactive_ms) return { tone: "warn", label: "Not following" };
  if (view.status.degraded?.lacking?.includes(m.id))
    return { tone: "warn", label: "Behind", detail: "the witness votes in its place" };
  if (m.lag && m.lag.seconds > maxLagSeconds) return { tone: "warn", label: "Behind", detail: lagText(m.lag) };
  return { tone: "good", label: "Up", detail: m.err && `client port: ${m.err}` };
}

/**
 * Returns the reasons of all members without repeats, each with the names of the members that report it.
 * @param {View} view
 */
export function reasons({ why }) {
  /** @type {Map<string, Reason & {names: string[]}>} */
  const merged = new Map();
  const reports = [
    { name: why.node, reasons: why.reasons },
    ...why.survey.members,
    { name: why.node, reasons: why.survey.reasons },
  ];
  for (const { name, reasons = [] } of reports) {
    for (const reason of reasons) {
      // Members report an unreachable peer with different durations and errors.
      const id = reason.code === "peer_unreachable" && reason.peer ? reason.peer : reason.text;
      const first = merged.get(id) ?? { ...reason, names: /** @type {string[]} */ ([]) };
      if (!first.names.includes(name)) first.names.push(name);
      merged.set(id, first);
    }
  }
  const all = [...merged.values()];
  // The reason for a lost quorum names the unreachable members already, and suggests the right next step.
  return all.some((r) => r.code === "no_quorum_reachable") ? all.filter((r) => r.code !== "peer_unreachable") : all;
}

/**
 * Shortens a name to fit the top bar. It keeps the end, where the names of members usually differ.
 * @param {string} name
 */
const shortName = (name) => name.replace(/^.{4,}(.{20})$/u, "…$1");

/** The codes of the reasons for which no member takes writes, apart from alarms and the policy. */
const allWritesRefused = ["migrating", "migration_aborted", "migration_differs", "migrated_away"];

/** The labels for the reasons that make members refuse some requests. The first that applies is shown. */
const someRefused = {
  disk_reserve: "Disk nearly full",
  prefix_quota_full: "Quota full",
  store_filled: "Store nearly full",
  not_serving: "Member not ready",
  apply_slow: "Overloaded",
  descriptor_limit: "Connection limit",
  client_refused: "Requests refused",
};

/**
 * @param {View} view
 * @returns {Health}
 */
export function clusterHealth(view) {
  const { status, why } = view;
  if (view.offline)
    return { tone: "bad", label: `${shortName(why.node)} unreachable`, detail: "The state of the cluster is unknown." };
  if (status.stage === "removed")
    return { tone: "bad", label: "Removed", detail: `${why.node} was removed from its cluster.` };
  if (!status.members.length) return { tone: "warn", label: "Forming", detail: `${why.node} is in no cluster yet.` };
  const { all, up, quorum } = voters(view);
  if (up < quorum)
    return {
      tone: "bad",
      label: "No quorum",
      detail: `${why.node} reaches ${up} of ${all} voters. Writes need ${quorum}.`,
    };
  if (!leaderOf(view)) return { tone: "bad", label: "No leader", detail: "Writes wait until a leader is elected." };
  const alarm = why.reasons.find((r) => r.code.startsWith("alarm_"));
  if (alarm) return { tone: "bad", label: "Alarm", detail: alarm.text };
  const waits = reasons(view);
  const stop = waits.find((r) => allWritesRefused.includes(r.code));
  if (stop) return { tone: "bad", label: "Writes refused", detail: sentence(stop.text) };
  if (status.degraded) {
    const disks = count(status.degraded.copies, "disk");
    return status.degraded.refused
      ? { tone: "bad", label: "Writes refused", detail: `Writes would be on only ${disks}, which the policy forbids.` }
      : { tone: "warn", label: "Degraded", detail: `Each write is on only ${disks}.` };
  }

  const impaired = status.members.filter((m) => memberHealth(view, m).tone !== "good");
  const spare = all - impaired.filter((m) => m.role === "voter").length - quorum;
  if (spare < 0)
    return {
      tone: "bad",
      label: "Quorum impaired",
      detail: `Writes need ${count(quorum, "working voter")}, and may wait or fail.`,
    };
  const detail =
    spare > 0
      ? `The cluster can lose ${count(spare, "voter")} and keep its quorum.`
      : "The cluster has no voter to spare.";
  if (impaired.length === 1)
    return {
      tone: "warn",
      label: `${shortName(impaired[0].name)} ${memberHealth(view, impaired[0]).label.toLowerCase()}`,
      detail,
    };
  if (impaired.length) return { tone: "warn", label: `${impaired.length} members impaired`, detail };
  for (const [code, label] of Object.entries(someRefused)) {
    const reason = waits.find((r) => r.code === code);
    if (reason) return { tone: "warn", label, detail: explain(reason) };
  }
  const critical = waits.find((r) => r.severity === "critical");
  if (critical) return { tone: "warn", label: "Needs attention", detail: explain(critical) };
  return { tone: "good", label: waits.every((r) => r.severity === "info") ? "Healthy" : "Available", detail };
}

/** @param {Reason & {names: string[]}} reason */
const explain = ({ text, names }) => sentence(text.replace(/this (member|node|process)/, () => names[0]));
