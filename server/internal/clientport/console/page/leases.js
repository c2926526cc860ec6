// The views of leases with their keys, and of locks and elections with their holders and waiters.

import * as api from "./api.js";
import { escapeKey, parseEscaped } from "./bytes.js";
import { byId, el, fact, fill, toast, update } from "./dom.js";
import { leaseID, number, sentence } from "./format.js";
import { staleNotice } from "./key.js";
import { failure, figureTable, shortName } from "./prefixes.js";
import { addressFields, keyLink, queryOf } from "./route.js";

// leases.go describes the fields.
/** @typedef {{lease?: string, granted?: number, left?: number, key?: string, value?: string, lock?: string}} Parts */
/** @typedef {Parts & {count: number, size: number, created?: string, foreign?: boolean}} Row */
/** @typedef {{rows: Row[], total: number, lease?: Row, incomplete: boolean, stale: boolean}} Table */

const views = /** @type {const} */ (["leases", "locks"]);
const intervalMs = 2000;
const maxCountedKeys = 1000;

/** Cancels the request in flight, and the next refresh. */
let request = new AbortController();

/** @param {string} view */
const searchField = (view) => /** @type {HTMLInputElement} */ (byId(view).querySelector("input"));

/** Shows the list that the address asks for, and refreshes it for as long as its view is visible. */
export function showLeases() {
  request.abort();
  for (const name of views) fill(byId(`${name}-content`), el("p", "card empty", "Loading…"));
  const view = views.find((name) => !byId(name).hidden);
  if (!view) return;
  searchField(view).value = escapeKey(addressFields().get("find") ?? "");
  refresh(view, (request = new AbortController()).signal);
}

/**
 * @param {typeof views[number]} view
 * @param {AbortSignal} signal
 */
async function refresh(view, signal) {
  if (signal.aborted) return;
  const [content, began] = [byId(`${view}-content`), performance.now()];
  try {
    if (!document.hidden) update(content, await loadCard(view, signal));
  } catch (error) {
    const card = failure(error, api.needsSignIn(error));
    if (api.isRefused(error) && !api.needsSignIn(error)) card.append("It needs the key browser and the role root.");
    if (!signal.aborted) fill(content, card);
    if (api.isRefused(error)) return; // each refusal gets into the audit log
  }
  // A slow scan is repeated less often, to leave the member time for its clients.
  setTimeout(refresh, Math.min(intervalMs + 5 * (performance.now() - began), 30_000), view, signal);
}

/**
 * @param {typeof views[number]} view
 * @param {AbortSignal} signal
 */
async function loadCard(view, signal) {
  const { find = "", lock = "", skip } = Object.fromEntries(addressFields());
  const offset = Math.max(Number(skip) | 0, 0);
  const id = view === "leases" && find ? parseID(find) : undefined;
  if (id === "") return el("p", "card empty", "A lease ID has up to 16 hexadecimal digits, as etcdctl prints it.");
  const table = await api.table(view, { id, prefix: btoa(lock || find), queue: lock !== "", offset }, signal);
  const leases = id ? leaseKeys(table, id) : leaseList(table);
  const list = view === "leases" ? leases : lock ? queue(table, lock, offset) : lockList(table, find);
  const end = offset + table.rows.length;
  /** @type {(text: string, n: number) => Node} */
  const pageLink = (text, n) => el("a", { href: `#/${view}${queryOf({ find, lock, skip: `${n || ""}` })}` }, text);
  const footer = el(
    "footer",
    "muted",
    end > offset ? `${number(offset + 1)}–${number(end)} of ${number(table.total)}` : "The list ends before this page.",
    el("span", "facts", offset > 0 && pageLink("First page", 0), end < table.total && pageLink("Next page", end)),
  );
  return el(
    "div",
    "card",
    el("header", {}, ...list.header),
    table.stale && staleNotice(),
    end > offset && figureTable(list.columns, list.rows),
    table.total ? footer : el("p", "empty", list.empty),
  );
}

/**
 * Returns a lease ID in decimal, or "" if the text is not one. Text that is too long for hexadecimal is read as
 * decimal, which etcd's JSON uses.
 * @param {string} text
 */
function parseID(text) {
  const [, sign, hex, decimal] = text.trim().match(/^(-?)(?:(?:0x)?([\da-f]{1,16})|(\d{17,19}))$/i) ?? [];
  return hex || decimal ? `${BigInt.asIntN(64, BigInt(decimal ?? `0x${hex}`) * (sign ? -1n : 1n))}` : "";
}

/** @type {(href: string, name: string) => Node} */
const nameLink = (href, name) => el("a", { href }, el("bdi", "mono", shortName(name) || "(no name)"));
/** @param {Row} row */
const toKey = ({ key }) => key && nameLink(keyLink(key), key);
/** @param {Row} row */
const toLease = ({ lease }) => (lease ? nameLink(`#/leases?find=${leaseID(lease)}`, leaseID(lease)) : "none");
/** @param {Row} row */
const toLock = ({ lock }) => lock && nameLink(`#/locks${queryOf({ lock })}`, lock.slice(0, -1));
/** @param {Row} row */
const valueOf = ({ value, size }) =>
  value && el("div", {}, el("span", "muted", "Value "), el("bdi", "mono", shortName(value, size > value.length)));
/** @param {Row} row */
const granted = (row) => (row.granted ? `${number(row.granted)} s` : "–");
/** @param {Row} row */
const remaining = ({ lease, left }) =>
  !lease ? "–" : left === undefined ? "unknown" : left < 0 ? "ended" : `${number(left)} s`;

/** @param {Table} table */
const leaseList = ({ rows }) => ({
  header: [el("h2", {}, "All leases")],
  empty: "There are no leases.",
  columns: ["Lease and first key", "Keys", "Granted TTL", "Remaining"],
  rows: rows.map((r) => ({
    name: [toLease(r), el("small", {}, toKey(r))],
    figures: [r.count > maxCountedKeys ? `over ${number(maxCountedKeys)}` : number(r.count), granted(r), remaining(r)],
  })),
});

/**
 * @param {Table} table
 * @param {string} id
 */
const leaseKeys = ({ rows, lease }, id) => ({
  header: [
    el("h2", {}, "Lease ", el("code", {}, leaseID(id))),
    lease && el("dl", "facts", fact("Granted TTL", granted(lease)), fact("Remaining", remaining(lease))),
  ],
  empty: lease ? "This lease has no keys." : "There is no such lease. It may have expired or been revoked.",
  columns: ["Key"],
  rows: rows.map((r) => ({ name: [toKey(r), r.lock && el("small", {}, "Lock or election ", toLock(r))], figures: [] })),
});

const tooManyKeys = "The holder is unknown, because too many keys have this prefix.";

/**
 * @param {Table} table
 * @param {string} prefix
 */
const lockList = ({ rows, incomplete }, prefix) => ({
  header: [el("h2", {}, "Locks and elections"), el("span", "muted", "Found by their keys, NAME/LEASE")],
  empty: incomplete
    ? "There are too many locks to list. Search for a longer prefix."
    : `Nobody holds a lock or leads an election${prefix && " with this prefix"}.`,
  columns: ["Name and holder", "Waiters", "Granted TTL", "Remaining"],
  rows: rows.map((r) => {
    const holder = r.foreign ? ["Blocked by the older key ", toKey(r)] : ["Held by lease ", toLease(r)];
    return {
      name: [toLock(r), el("small", {}, ...(r.key ? holder : [tooManyKeys])), !r.foreign && valueOf(r)],
      figures: [r.key ? number(r.foreign ? r.count : r.count - 1) : "–", granted(r), remaining(r)],
    };
  }),
});

/**
 * @param {Table} table
 * @param {string} lock
 * @param {number} offset
 */
const queue = ({ rows, incomplete }, lock, offset) => ({
  header: [el("h2", "key-name", shortName(lock.slice(0, -1)) || "(no name)")],
  empty: incomplete ? tooManyKeys : "Nobody holds this lock or leads this election.",
  columns: ["Holder and waiters, in order", "Since revision", "Granted TTL", "Remaining"],
  rows: rows.map((r, i) => {
    const client =
      offset + i ? el("span", "badge", `Waiter ${number(offset + i)}`) : el("span", "badge good", "Holder");
    const role = r.foreign ? el("span", "badge warn", "Other key, blocks later ones") : client;
    return {
      name: [role, " ", toKey(r), el("small", {}, "Lease ", toLease(r)), valueOf(r)],
      figures: [r.created ?? "", granted(r), remaining(r)],
    };
  }),
});

for (const view of views) {
  byId(view).onsubmit = (event) => {
    event.preventDefault();
    try {
      location.hash = `#/${view}${queryOf({ find: parseEscaped(searchField(view).value) })}`;
    } catch (error) {
      toast(sentence(error));
    }
  };
}
