// Shows the table of members.

import { inSession } from "./api.js";
import { el } from "./dom.js";
import { count, number, size } from "./format.js";
import { lag, lagText, leaderOf, memberHealth } from "./health.js";

/** @import { Member, View } from "./health.js" */
/**
 * @typedef {object} Disk An element of the response to /v1/disk?cluster=1.
 * @property {string} id
 * @property {number} store_bytes
 * @property {number} store_used_bytes
 * @property {number} quota_bytes
 * @property {number} free_bytes
 * @property {number} total_bytes
 * @property {string} [err]
 */

const columns = ["Member", "State", "Role", "Zone", "Lag", "Data", "Disk"];

/** @param {string} url */
const isLoopback = (url) => /^https?:\/\/(localhost|127\.[\d.]+|\[::1\])(:|$)/.test(url);

/**
 * Returns a member's name, as a link to its console if it has a TCP address. A loopback address gets
 * no link on a page from another machine, because it would lead to the user's own machine.
 * @param {Member} m
 */
export function consoleLink(m) {
  const url = m.client_addr.includes("://") ? m.client_addr : `http://${m.client_addr}`;
  if (inSession) return m.name; // the session is not valid at the member's address
  if (isLoopback(url) && (!isLoopback(location.origin) || url === location.origin)) return m.name;
  return /^https?:\/\/./.test(url) ? el("a", { href: `${url}/console${location.hash}` }, m.name) : m.name;
}

/**
 * @param {View} view
 * @param {Disk[]} disks
 */
export function membersTable(view, disks) {
  const members = [...view.status.members].sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
  if (!members.length) return el("p", "empty", "Members appear when this node has founded or joined a cluster.");
  const rows = members.map((m) =>
    row(
      view,
      m,
      disks.find((d) => d.id === m.id && !d.err && !m.err && !view.offline),
    ),
  );
  return el(
    "table",
    {},
    el("thead", {}, el("tr", {}, ...columns.map((name) => el("th", { scope: "col" }, name)))),
    el("tbody", {}, ...rows),
  );
}

/**
 * @param {View} view
 * @param {Member} m
 * @param {Disk | undefined} disk
 */
function row(view, m, disk) {
  const health = memberHealth(view, m);
  const responds = !m.err && !view.offline;
  const behind = lag(view, m);
  const unknown = () => el("span", "muted", "unknown");
  const cells = [
    [el("span", `badge dot ${health.tone}`, health.label), health.detail && el("small", {}, health.detail)],
    [m === leaderOf(view) ? el("span", "badge info", "Leader") : el("span", "role", roleText(m))],
    [m.zone || el("span", "muted", "none")],
    [
      behind === undefined ? unknown() : count(behind, "entry", "entries"),
      !view.offline && m.lag && el("small", {}, lagText(m.lag)),
      responds && el("small", {}, `applied ${number(m.applied)}`),
    ],
    [disk ? size(disk.store_bytes) : unknown(), responds && el("small", {}, `log ${size(m.log_bytes)}`)],
    disk
      ? [
          gauge("Disk", disk.free_bytes, disk.total_bytes),
          gauge("Quota", disk.quota_bytes - disk.store_used_bytes, disk.quota_bytes),
        ]
      : [unknown()],
  ];
  if (m.node_role === "witness") cells[3] = cells[4] = [el("span", "muted", "stores no data")];
  const name = m.id === view.status.from ? [m.name, " ", el("span", "badge", "this member")] : [consoleLink(m)];
  const release = el("small", {}, `release ${(responds && m.release) || "unknown"}`);
  return el(
    "tr",
    {},
    el("th", { scope: "row" }, ...name, el("small", "mono", m.client_addr), el("small", "mono", m.id), release),
    ...cells.map((content, i) => el("td", { "data-label": columns[i + 1] }, ...content)),
  );
}

/** @param {Member} m */
const roleText = (m) =>
  m.node_role === "witness" && m.role !== "voter" ? "witness (learner)" : (m.node_role ?? m.role);

/**
 * Returns a bar for the used space, or nothing if total is 0.
 * @param {"Disk" | "Quota"} name
 * @param {number} free
 * @param {number} total
 */
function gauge(name, free, total) {
  if (!total) return undefined;
  const value = (1 - free / total).toFixed(2);
  return el(
    "div",
    {},
    el("meter", { value, low: "0.8", high: "0.95", optimum: "0", "aria-label": `${name} used` }),
    el("small", {}, `${size(Math.max(free, 0))} free of ${size(total)}`, name === "Quota" && " quota"),
  );
}
