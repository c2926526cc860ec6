// Shows the selected key: its value, its lease and its history.

import { withSignIn } from "./account.js";
import * as api from "./api.js";
import { escapeKey } from "./bytes.js";
import { button, byId, el, fact, fill, icon, notice, update } from "./dom.js";
import { deleteKey, editKey } from "./edit.js";
import { duration, leaseID, sentence, size } from "./format.js";
import { newReader } from "./reader.js";
import { link } from "./route.js";
import { diffViewer, printable, valueViewer } from "./value.js";

/** @import { Bytes } from "./bytes.js" */

const pane = byId("key-pane");
const leaseIntervalMs = 2000;
const read = newReader(byId("keys"));

export const staleNotice = () =>
  notice("warn", "This member is behind or reaches no quorum. You see its own copy, which may be out of date.");

/**
 * Shows a key, or a hint if key is empty.
 * @param {Bytes} key
 * @param {string} revision
 */
export function showKey(key, revision) {
  pane.ariaBusy = "true";
  read(
    async () => (key ? load(key, revision) : { cards: [hint()] }),
    (result, error) => {
      const cards = result?.cards ?? [el("div", "card", heading(key), notice("bad", sentence(error)))];
      fill(pane, key && el("a", { class: "back", href: link({ key: "" }) }, "← Back to the list"), ...cards);
      const isFirst = pane.ariaBusy;
      pane.ariaBusy = null;
      const focusLost = !(document.activeElement instanceof HTMLElement && document.activeElement.offsetParent);
      if (key && focusLost) pane.focus({ preventScroll: true });
      if (key && isFirst) scrollTo(0, 0);
    },
  );
}

const hint = () =>
  el(
    "div",
    "card empty",
    icon("key"),
    el("p", {}, "Select a key to see its value, lease and history."),
    el("p", {}, "Press ", el("kbd", {}, "/"), " to search."),
  );

/**
 * @param {Bytes} key
 * @param {HTMLElement[]} actions
 */
const heading = (key, ...actions) =>
  el("header", {}, el("h2", "key-name", escapeKey(key)), el("div", "row", ...actions));

/**
 * @param {Bytes} key
 * @param {string} revision
 */
async function load(key, revision) {
  const [current, history] = await withSignIn(() => Promise.all([api.get(key), api.history(key)]));
  const notices = current.stale ? [staleNotice()] : [];
  let shown = current;
  try {
    if (revision) shown = await api.get(key, revision);
  } catch (error) {
    if (api.isUnavailable(error)) throw error;
    notices.push(notice("warn", `${sentence(error)} This is the current version.`));
  }
  const isOld = shown.revision !== current.revision;
  if (isOld)
    notices.push(notice("info", "This is an earlier version. ", el("a", { href: link({}) }, "Show the current one")));

  const edit = () => editKey(key, current, shown.value);
  const actions = [];
  if (!current.writable) actions.push(el("span", "badge", "Read-only"));
  else if (api.exists(shown) && isOld) actions.push(button("Restore", edit));
  else if (api.exists(shown))
    actions.push(
      button("Edit", edit),
      button("Delete", () => deleteKey(key, current), "danger"),
    );

  const body = api.exists(shown)
    ? [facts(shown), valueViewer(key, shown.value)]
    : [
        el(
          "p",
          "empty",
          shown.revision === "0" ? "This key does not exist." : `This key was deleted at revision ${shown.revision}.`,
        ),
      ];
  const changes = changesCard(key, shown.revision);
  // The version before an old one may be beyond the first page.
  if (isOld) changes.offer((await api.history(key, shown.revision)).versions);
  const list = historyCard(key, history, shown.revision, changes.offer);
  changes.compare();
  const card = el("div", "card", heading(key, ...actions), ...notices, ...body);
  return { cards: [card, changes.card, list], stale: current.stale };
}

/**
 * Returns a card that compares a version with one of the versions passed to offer; at first with the previous one.
 * @param {Bytes} key
 * @param {string} shown The revision of the version.
 */
function changesCard(key, shown) {
  const select = el("select", { "aria-label": "Compare with" });
  const body = el("div", "viewer stack");
  const card = el("div", "card", el("header", {}, el("h3", {}, "Changes"), select), body);
  /** @type {(a: string, b: string) => number} */
  const newestFirst = (a, b) => Number(BigInt(b) - BigInt(a));

  /** @param {api.Version[]} versions */
  function offer(versions) {
    const known = new Set([...Array.from(select.options, (o) => o.value), ...versions.map((v) => v.revision)]);
    const others = [...known].filter((r) => shown !== "0" && r !== shown).sort(newestFirst);
    const chosen = select.value || (others.find((r) => newestFirst(shown, r) < 0) ?? others.at(-1));
    fill(select, ...others.map((value) => el("option", { value }, `Compare with revision ${value}`)));
    select.value = chosen ?? "";
    card.hidden = !chosen;
  }

  async function compare() {
    const other = select.value;
    if (!other) return;
    const [to, from] = [shown, other].sort(newestFirst);
    const content = await withSignIn(() => api.diff(key, from, to)).then(
      ({ diff }) => (diff ? diffViewer(diff) : ["The values are the same."]),
      (error) => [notice("warn", sentence(error)), button("Try again", compare)],
    );
    if (select.value === other) fill(body, el("p", "muted", `From revision ${from} to revision ${to}`), ...content);
  }
  select.onchange = compare;
  return { card, offer, compare };
}

/** @param {api.Version} v */
function facts(v) {
  const id = leaseID(v.lease);
  return el(
    "dl",
    "facts",
    fact("Size", size(v.size)),
    fact("Version", v.version),
    fact("Changed", `revision ${v.revision}`),
    fact("Created", `revision ${v.created}`),
    v.lease === "0"
      ? fact("Lease", "none")
      : fact("Lease", el("a", { class: "mono", href: `#/leases?find=${id}` }, id), timeLeft(v.lease)),
  );
}

/**
 * Returns an element that shows a lease's remaining time for as long as the element is on the page.
 * @param {string} id
 */
function timeLeft(id) {
  const element = el("small", {}, "…");
  async function refresh() {
    if (!element.isConnected) return;
    try {
      if (!document.hidden && element.offsetParent) {
        const { left, granted } = await api.lease(id);
        if (left < 0) return update(element, "expired or revoked");
        update(element, `${duration(left)} left of ${duration(granted)}`);
      }
    } catch {
      update(element, "remaining time unknown");
    }
    setTimeout(refresh, leaseIntervalMs);
  }
  setTimeout(refresh);
  return element;
}

/**
 * @param {Bytes} key
 * @param {Awaited<ReturnType<typeof api.history>>} firstPage
 * @param {string} selected The revision that is shown.
 * @param {(versions: api.Version[]) => void} onPage
 */
function historyCard(key, firstPage, selected, onPage) {
  const list = el("ol", { class: "history", "aria-label": "History" });
  const footer = el("footer", "muted");

  /** @param {typeof firstPage} page */
  function append({ versions, next, compacted }) {
    onPage(versions);
    const links = versions.map((v) => versionLink(v, v.revision === selected));
    list.append(...links.map((a) => el("li", {}, a)));
    if (next !== "0")
      fill(
        footer,
        button("Show older", () => loadOlder(next)),
      );
    else
      fill(
        footer,
        compacted === "0" ? "This is the whole history." : `The history before revision ${compacted} was compacted.`,
      );
    return links;
  }

  /** @param {string} revision */
  async function loadOlder(revision) {
    fill(footer, "Loading…");
    try {
      append(await withSignIn(() => api.history(key, revision)))[0]?.focus();
    } catch (error) {
      fill(
        footer,
        sentence(error),
        button("Try again", () => loadOlder(revision)),
      );
    }
  }

  append(firstPage);
  return el("div", "card", el("header", {}, el("h3", {}, "History")), list, footer);
}

/**
 * @param {api.Version} v
 * @param {boolean} selected
 */
function versionLink(v, selected) {
  const [tone, change] = { 0: ["bad", "deleted"], 1: ["good", "created"] }[v.version] ?? ["", "changed"];
  return el(
    "a",
    { href: link({ revision: v.revision }), "aria-current": String(selected) },
    el("span", {}, `Revision ${v.revision}`),
    el("span", `badge ${tone}`, change),
    el("code", "muted", ...printable(v.value)),
    api.exists(v) && el("span", "muted", size(v.size)),
  );
}
