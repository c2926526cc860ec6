// The views of load and of watches. Both show charts of the last five minutes, and the lists of `muster top`.

import * as api from "./api.js";
import { newChart } from "./chart.js";
import { byId, el, fill, notice, toast, update } from "./dom.js";
import { clock, count, rate, shortTime, size } from "./format.js";
import { bar, failure, figureTable, pathLinks, shortName } from "./prefixes.js";
import { addressFields, keyLink, queryOf } from "./route.js";

// Package top describes the fields.
/** @typedef {keyof typeof measures} Field */
/** @typedef {Partial<Record<Field, number>>} Figures */
/** @typedef {Figures & {name_base64: string, truncated?: true, client?: string, cause?: string, share: number}} Row */
/** @typedef {{p50_seconds: number, p99_seconds: number}} Latency */
/** @typedef {Figures & import("./chart.js").Moment & {write_latency?: Latency, read_latency?: Latency}} Point */
/** @typedef {Partial<Record<"hosts" | "users" | "causes" | "methods" | "prefixes" | "keys", Row[]>>} Lists */
/** @typedef {Lists & {members: {name: string, err?: string}[], history?: Point[]}} Report */

const intervalMs = 2000;
const timeoutMs = 10_000;
const maxRows = { load: 8, watches: 50 };
const sortMenu = /** @type {HTMLSelectElement} */ (byId("load-sort"));

/** @param {number} n */
const bytes = (n) => size(Math.ceil(n));

/** The figures of a report, by their fields. Those that are held are amounts, and the others are per second. */
const measures = {
  calls: { name: "Calls", sort: "calls", format: rate },
  connects: { name: "Connects", sort: "connects", format: rate },
  failures: { name: "Failures", sort: "failures", format: rate },
  refusals: { name: "Refusals", sort: "refusals", format: rate },
  writes: { name: "Writes", sort: "writes", format: rate },
  reads: { name: "Reads", sort: "reads", format: rate },
  bytes: { name: "Bytes", sort: "bytes", format: bytes },
  history_bytes: { name: "History", sort: "history", format: bytes },
  watch_events: { name: "Events", sort: "events", format: rate },
  read_seconds: { name: "Read time", sort: "read-time", format: shortTime },
  wait_seconds: { name: "Wait", sort: "wait", format: shortTime },
  connections: { name: "Connections", sort: "connections", format: rate, held: "connection" },
  streams: { name: "Streams", sort: "streams", format: rate, held: "stream" },
  watches: { name: "Watches", sort: "watches", format: rate, held: "watch" },
  leases: { name: "Leases", sort: "leases", format: rate, held: "lease" },
  memory_bytes: { name: "Memory", sort: "memory", format: bytes, held: "memory" },
};
const fields = /** @type {Field[]} */ (Object.keys(measures));

/** @type {Record<typeof view, Field[]>} */
const columns = {
  load: fields.filter((field) => !("held" in measures[field])),
  watches: ["watches", "streams", "connections", "memory_bytes", "watch_events"],
};

const watchCharts = [
  chart("Open watches", "watches"),
  chart("Watch events per second", "watch_events"),
  chart("Open connections and streams", "connections", "streams"),
];
const charts = {
  watches: watchCharts,
  load: [
    chart("Calls per second", "calls", "connects"),
    chart("Errors per second", "failures", "refusals"),
    chart("Operations per second", "writes", "reads"),
    chart("Bytes per second", "bytes", "history_bytes"),
    ...watchCharts,
    chart("Leases held", "leases"),
    latencyChart("Write latency", "write_latency"),
    latencyChart("Read latency", "read_latency"),
    chart("Time per second", "read_seconds", "wait_seconds"),
    chart("Memory held", "memory_bytes"),
  ],
};

/** @type {"load" | "watches"} */
let view = "load";
/** @type {Point[]} */
let points = [];
/** The time that the user points at, in any chart. */
let pointed = "";
/** Counts the calls of showLoad, so that a late response does not replace a newer one. */
let calls = 0;

/** Returns the parameters of the report that the address asks for. An empty string means none. */
function selection() {
  const { at = "", host = "", user = "", sort, prefix = "" } = Object.fromEntries(addressFields());
  return { at, host, user, sort: fields.some((field) => measures[field].sort === sort) ? sort : "", prefix };
}

/**
 * Returns the current address with some parameters changed.
 * @param {Partial<ReturnType<typeof selection>>} changes
 */
const link = (changes) => `#/${view}${queryOf({ ...selection(), ...changes })}`;

/** Shows the report that the address asks for, and refreshes it for as long as one of the two views is visible. */
export async function showLoad() {
  const call = ++calls;
  view = byId("watches").hidden ? "load" : "watches";
  if (byId(view).hidden || document.hidden) return;
  if (!byId(view).contains(charts[view][0].element)) {
    byId(view).append(byId("load-problem"), byId("load-content")); // the views share these elements
    fill(byId("load-problem"), el("p", "card empty", "Loading…"));
    fill(byId("charts"), ...charts[view].map((c) => c.element));
    byId("load-content").hidden = true;
  }
  const query = { history: "1", limit: `${maxRows[view]}`, ...selection() };
  query.sort ||= view;
  /** @type {Report | undefined} */
  let report;
  let problem;
  try {
    report = await api.getJSON(`v1/top${queryOf(query)}`, AbortSignal.timeout(timeoutMs));
  } catch (error) {
    problem = error;
  }
  if (call !== calls) return;
  if (query.at && problem instanceof api.RequestError && problem.status === 400) {
    toast("The selected moment is not in the last five minutes.");
    return location.replace(link({ at: "" }));
  }
  // A refused request is not repeated, because each one gets into the audit log.
  if (!api.isRefused(problem)) setTimeout(() => call === calls && showLoad(), intervalMs);
  byId("load-content").hidden = !report;
  if (!report) return fill(byId("load-problem"), failure(problem));

  const missing = report.members.filter((m) => m.err).map((m) => `${m.name} ${m.err}`);
  update(byId("load-problem"), missing.length > 0 && notice("warn", `Not counted: ${missing.join("; ")}.`));
  if (sortMenu.value !== query.sort) sortMenu.value = query.sort;
  points = report.history ?? [];
  drawCharts(pointed);
  showLists(report);
}

/** @param {string} time The time that the user points at. */
function drawCharts(time) {
  pointed = time;
  for (const c of charts[view]) c.draw(points, c.series(), pointed, selection().at);
}

/**
 * Selects a moment. The charts count all clients and keys, so the lists are no longer restricted either.
 * @param {string} at
 */
function select(at, sort = "") {
  location.hash = `#/${view}${queryOf({ at, sort })}`;
}

/**
 * @param {string} title
 * @param {Field[]} lines
 */
function chart(title, ...lines) {
  const { format } = measures[lines[0]];
  const base = format === bytes ? 1024 : 1000;
  return {
    ...newChart(title, format, base, drawCharts, (at, i) => select(at, i < 0 ? "" : measures[lines[i]].sort)),
    series: () => lines.map((field) => ({ name: measures[field].name, values: points.map((p) => p[field] ?? 0) })),
  };
}

/**
 * @param {string} title
 * @param {"write_latency" | "read_latency"} field
 */
function latencyChart(title, field) {
  const series = () => [
    { name: "Median", values: points.map((p) => p[field]?.p50_seconds) },
    { name: "p99", values: points.map((p) => p[field]?.p99_seconds) },
  ];
  return { ...newChart(title, shortTime, 1000, drawCharts, (at) => select(at)), series };
}

/** @param {Row} row */
const nameOf = (row) => el("bdi", "mono", shortName(atob(row.name_base64), row.truncated) || "(other)");

/** @param {Report} report */
function showLists(report) {
  const { at, host, user, prefix } = selection();
  const isLoad = view === "load";
  const when = at ? `at ${clock.format(new Date(at))}` : "now";
  const first = !host && !user && !prefix && report.hosts?.[0];
  const order = sortMenu.selectedOptions[0].text.toLowerCase();
  update(
    byId("moment-text"),
    el("strong", {}, ...(first ? [`Most ${order} ${when}: `, nameOf(first)] : [`Clients ${when}`])),
    !at && el("small", {}, "Select a moment in a chart to look back."),
  );
  byId("to-now").hidden = !at;
  update(byId("heaviest-title"), isLoad ? `Heaviest ${when}, per second` : `Watches by client ${when}`);
  update(byId("load-path"), ...pathLinks(prefix, (prefix) => link({ prefix })));
  const filters = Object.entries({ host, user }).map(([kind, name]) => {
    const attributes = { class: "badge info", href: link({ [kind]: "" }), title: `Show all ${kind}s` };
    return name && el("a", attributes, `Only ${kind} `, el("bdi", "mono", shortName(name)), " ×");
  });
  update(byId("load-filters"), ...filters);
  const tables = [
    list("Host", report.hosts, (name) => name !== host && link({ host: name })),
    list("User", report.users, (name) => name !== user && link({ user: name })),
    isLoad && list("Cause of errors", report.causes, undefined, ["failures", "refusals"]),
    isLoad && list("Method", report.methods),
    list("Prefix", report.prefixes, (name) => name !== prefix && link({ prefix: name })),
    list("Key", report.keys, keyLink),
  ];
  update(byId("heaviest"), ...tables, !tables.some(Boolean) && el("p", "empty", `No ${order} ${when}.`));
}

/**
 * Returns what a row holds, such as "1 stream, 20 watches".
 * @param {Row} row
 */
function holdings(row) {
  const parts = fields.map((field) => {
    const [m, n] = [measures[field], Math.round(row[field] ?? 0)];
    return n && "held" in m && (m.format === bytes ? bytes(n) : count(n, m.held, m.name.toLowerCase()));
  });
  return parts.filter(Boolean).join(", ");
}

/**
 * Returns the table for one list of a report, or false if the list is empty. It omits columns that are all zero.
 * @param {string} title
 * @param {Row[]} [rows]
 * @param {(name: string) => string | false} [address] Returns the link for a name.
 * @returns {Node | false}
 */
function list(title, rows, address, wanted = columns[view]) {
  if (!rows?.length) return false;
  const shown = wanted.filter((field) => rows.some((row) => row[field]));
  const cells = rows.map((row) => {
    const name = atob(row.name_base64);
    const href = name && !row.truncated && address?.(name);
    const held = view === "load" && holdings(row);
    return {
      name: [
        href ? el("a", { href }, nameOf(row)) : nameOf(row),
        row.client && el("span", "muted", " by ", el("bdi", {}, row.client)),
        held && el("small", {}, `holds ${held}`),
        row.cause && row.cause !== name && el("small", "cause", row.cause),
        bar(row.share),
      ],
      figures: shown.map((field) => (row[field] ? measures[field].format(row[field]) : "–")),
    };
  });
  const unit = (/** @type {Field} */ field) => (view === "load" || "held" in measures[field] ? "" : "/s");
  return figureTable([title, ...shown.map((field) => measures[field].name + unit(field))], cells);
}

fill(sortMenu, new Option("Load", "load"), ...Object.values(measures).map((m) => new Option(m.name, m.sort)));
sortMenu.onchange = () => location.assign(link({ sort: sortMenu.value }));
byId("to-now").onclick = () => location.assign(link({ at: "", sort: "" }));
byId("to-lists").onclick = () => byId("heaviest-title").scrollIntoView();
byId("charts").addEventListener("keydown", (event) => {
  if (event.key !== "Escape") return;
  drawCharts("");
  byId("to-now").click();
});
document.addEventListener("visibilitychange", showLoad);
