// The space view: the sizes that `muster du` shows, one level at a time, and the quotas.

import * as api from "./api.js";
import { byId, el, fact, fill, icon } from "./dom.js";
import { clock, count, number, size } from "./format.js";
import { bar, failure, figureTable, pathLinks, shortName } from "./prefixes.js";
import { newReader } from "./reader.js";
import { currentRoute, folderOf, keyLink, prefixLink, quote } from "./route.js";

// Package space describes the fields.
/** @typedef {{keys: number, bytes: number, history_versions: number, history_bytes: number}} Size */
/** @typedef {Size & {name_base64: string, is_prefix: boolean}} Child */
/** @typedef {{total: Size, children: Child[], other_children: number, others: Size}} Usage */
/** @typedef {Record<"keys" | "max_keys" | "bytes" | "max_bytes" | "used_ratio", number>} QuotaFigures */
/** @typedef {QuotaFigures & {name_base64: string, counting: boolean}} Quota */

/** The used part of a quota from which the view warns, as the alert does. */
const warnRatio = 0.8;
/** The used part from which a quota counts as full, as for `muster why`. A full quota usually has a few bytes left. */
const fullRatio = 0.95;

const read = newReader(byId("space"));

/** Measures the prefix in the address. The view doesn't refresh by itself, because the member reads all its keys. */
export function showSpace() {
  if (byId("space").hidden) return read.cancel(); // the member then stops its scan
  const { prefix } = currentRoute();
  const content = byId("space-content");
  if (document.activeElement?.closest("#space a")) content.focus({ preventScroll: true }); // the link is removed
  fill(byId("space-path"), ...pathLinks(prefix, (p) => prefixLink("space", p)));
  fill(content, el("p", "card empty", "Measuring…"));
  read(
    async (signal) => {
      const usage = await api.getJSON(`v1/du?prefix=${quote(prefix)}`, signal);
      const { quotas } = await api.getJSON("v1/quotas", signal);
      return { cards: [usageCard(prefix, usage), quotaCard(prefix, quotas)] };
    },
    (result, error) => fill(content, ...(result?.cards ?? [failure(error)])),
  );
}

/**
 * @param {string} prefix
 * @param {Usage} usage
 */
function usageCard(prefix, { total, children, other_children, others }) {
  const whole = total.bytes + total.history_bytes;
  if (!whole) return el("p", "card empty", prefix ? "No key has this prefix." : "There are no keys.");
  /**
   * @param {Node} name
   * @param {Size} s
   */
  const row = (name, s) => ({
    name: [name, bar(s.bytes / whole, s.history_bytes / whole)],
    figures: [number(s.keys), size(s.bytes), number(s.history_versions), size(s.history_bytes)],
  });
  const rows = children.map((child) => row(childLink(prefix, child), child));
  if (other_children)
    rows.push(row(el("span", "muted", count(other_children, "smaller entry", "smaller entries")), others));
  const facts = el(
    "dl",
    "facts",
    fact("Keys", number(total.keys)),
    fact("Live", size(total.bytes)),
    fact("History", size(total.history_bytes)),
    fact("Measured at", clock.format(new Date())),
  );
  return el(
    "div",
    "card",
    el("header", {}, facts, el("ul", "legend", el("li", "series-0", "Live"), el("li", "series-1", "History"))),
    figureTable(["Prefix or key", "Keys", "Live", "Old versions", "History"], rows),
  );
}

/**
 * Returns a link that opens a prefix in this view, or a key in the key browser.
 * @param {string} prefix
 * @param {Child} child
 */
function childLink(prefix, { name_base64, is_prefix }) {
  const name = atob(name_base64);
  return el(
    "a",
    { href: is_prefix ? prefixLink("space", name) : keyLink(name) },
    icon(is_prefix ? "folder" : "key"),
    el("bdi", "mono", shortName(name.slice(folderOf(prefix).length) || name)),
  );
}

/**
 * Returns a table of the quotas that apply to any key with a prefix, fullest first, or false if there are none.
 * @param {string} prefix
 * @param {Quota[]} quotas
 */
function quotaCard(prefix, quotas) {
  const rows = quotas
    .map((q) => ({ ...q, name: atob(q.name_base64) }))
    .filter((q) => q.name.startsWith(prefix) || prefix.startsWith(q.name))
    .sort((a, b) => b.used_ratio - a.used_ratio)
    .map((q) => ({
      name: [
        el("a", { href: prefixLink("space", q.name) }, el("bdi", "mono", shortName(q.name) || "(all keys)")),
        " ",
        quotaBadge(q),
        bar(q.counting ? 0 : q.used_ratio),
      ],
      figures: [
        q.counting ? "–" : number(q.keys),
        q.max_keys ? number(q.max_keys) : "none",
        q.counting ? "–" : size(q.bytes),
        q.max_bytes ? size(q.max_bytes) : "none",
      ],
    }));
  return rows.length > 0 && el("div", "card", figureTable(["Quota", "Keys", "Key limit", "Bytes", "Byte limit"], rows));
}

/** @param {Quota} quota */
function quotaBadge({ counting, used_ratio }) {
  if (counting) return el("span", "badge", "Counting keys");
  const percent = Math.floor(100 * used_ratio + 1e-10); // as `muster quota list` does
  const tone = used_ratio >= fullRatio ? "bad" : used_ratio >= warnRatio ? "warn" : "";
  return el("span", `badge ${tone}`, `${percent} % used`);
}

byId("measure").onclick = showSpace;
