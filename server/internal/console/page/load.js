// The load view: charts of rates and latency, and the lists of `muster top`.

import * as api from "./api.js";
import { chart } from "./chart.js";
import { byId, el, fill, notice, update } from "./dom.js";
import { rate, shortTime, size } from "./format.js";
import { bar, failure, figureTable, pathLinks, shortName } from "./prefixes.js";
import { currentRoute, keyLink, prefixLink, quote } from "./route.js";

// Package top describes the fields.
/** @typedef {Record<"writes" | "reads" | "bytes" | "read_seconds" | "watch_events" | "wait_seconds", number>} Rates */
/** @typedef {Rates & {name_base64: string, truncated?: boolean, client?: string, share: number}} Row */
/** @typedef {{p50_seconds: number, p99_seconds: number}} Latency */
/** @typedef {Rates & {age_seconds: number, write_latency?: Latency, read_latency?: Latency}} Point */
/** @typedef {Record<"prefixes" | "users" | "hosts" | "keys", Row[]>} Lists */
/** @typedef {Lists & {members: {name: string, err?: string}[], history?: Point[]}} Report */

const intervalMs = 2000;
const timeoutMs = 10_000;
const maxRows = 8;
const sort = /** @type {HTMLSelectElement} */ (byId("load-sort"));

/** @param {number} n */
const bytes = (n) => size(Math.ceil(n));

/** @type {[string, keyof Rates, (n: number) => string][]} */
const columns = [
  ["Writes", "writes", rate],
  ["Reads", "reads", rate],
  ["Bytes", "bytes", bytes],
  ["Read time", "read_seconds", shortTime],
  ["Watch events", "watch_events", rate],
  ["Wait", "wait_seconds", shortTime],
];

/** Counts the calls of showLoad, so that a late response does not replace a newer one. */
let calls = 0;

/** Shows the load of the prefix in the address, and refreshes it for as long as the view is visible. */
export async function showLoad() {
  const call = ++calls;
  if (byId("load").hidden || document.hidden) return;
  const { prefix } = currentRoute();
  /** @type {Report | undefined} */
  let report;
  let problem;
  try {
    const query = `history=1&limit=${maxRows}&sort=${sort.value}&prefix=${quote(prefix)}`;
    report = await api.getAsRoot(`v1/top?${query}`, AbortSignal.timeout(timeoutMs));
  } catch (error) {
    problem = error;
  }
  if (call !== calls) return;
  // A refused request is not repeated, because each one gets into the audit log.
  if (!api.isRefused(problem)) setTimeout(() => call === calls && showLoad(), intervalMs);
  byId("load-content").hidden = !report;
  if (!report) return fill(byId("load-problem"), failure(problem));

  const missing = report.members.filter((m) => m.err).map((m) => `${m.name} ${m.err}`);
  update(byId("load-problem"), missing.length > 0 && notice("warn", `Not counted: ${missing.join("; ")}.`));
  update(byId("charts"), ...charts(report.history ?? []));
  update(byId("load-path"), ...pathLinks(prefix, (p) => prefixLink("load", p)));
  update(
    byId("heaviest"),
    list("Prefix", report.prefixes, (name) => name !== prefix && prefixLink("load", name)),
    list("User", report.users),
    list("Host", report.hosts),
    list("Key", report.keys, keyLink),
    report.hosts.length === 0 && el("p", "empty", "There was no such load in the last seconds."),
  );
}

/** @param {Point[]} points */
function charts(points) {
  const ages = points.map((p) => p.age_seconds);
  /** @type {(name: string, field: keyof Rates) => import("./chart.js").Series} */
  const series = (name, field) => ({ name, values: points.map((p) => p[field]) });
  /** @param {"write_latency" | "read_latency"} field */
  const latency = (field) => [
    { name: "Median", values: points.map((p) => p[field]?.p50_seconds) },
    { name: "p99", values: points.map((p) => p[field]?.p99_seconds) },
  ];
  return [
    chart("Operations per second", ages, [series("Writes", "writes"), series("Reads", "reads")], rate),
    chart("Bytes per second", ages, [series("Keys and values", "bytes")], bytes, 1024),
    chart("Watch events per second", ages, [series("Sent", "watch_events")], rate),
    chart("Write latency", ages, latency("write_latency"), shortTime),
    chart("Read latency", ages, latency("read_latency"), shortTime),
    chart("Time per second", ages, [series("Reading", "read_seconds"), series("Waiting", "wait_seconds")], shortTime),
  ];
}

/**
 * Returns the table for one list of a report, or false if the list is empty.
 * @param {string} title
 * @param {Row[]} rows
 * @param {(name: string) => string | false} [address] Returns the link for a name.
 */
function list(title, rows, address) {
  const cells = rows.map((row) => {
    const name = atob(row.name_base64);
    const href = !row.truncated && address?.(name);
    const text = el("bdi", "mono", shortName(name, row.truncated) || "(other)");
    return {
      name: [
        href ? el("a", { href }, text) : text,
        row.client && el("span", "muted", " by ", el("bdi", {}, row.client)),
        bar(row.share),
      ],
      figures: columns.map(([, field, format]) => (row[field] ? format(row[field]) : "–")),
    };
  });
  return rows.length > 0 && figureTable([title, ...columns.map(([name]) => name)], cells);
}

sort.onchange = showLoad;
document.addEventListener("visibilitychange", showLoad);
