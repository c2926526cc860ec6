// The parts that the views of a prefix share: those of keys, load and space.

import { signIn } from "./account.js";
import * as api from "./api.js";
import { escapeKey } from "./bytes.js";
import { button, el } from "./dom.js";
import { sentence } from "./format.js";

/** @import { Bytes } from "./bytes.js" */

/** How much of a name a list shows. */
const maxNameBytes = 300;

/**
 * Returns a key or a name as one line of text.
 * @param {Bytes} name
 */
export const shortName = (name, truncated = false) =>
  escapeKey(name.slice(0, maxNameBytes)) + (truncated || name.length > maxNameBytes ? "…" : "");

/**
 * Returns links to all keys, and to each level of a prefix.
 * @param {Bytes} prefix
 * @param {(prefix: Bytes) => string} address
 */
export function pathLinks(prefix, address) {
  const levels = Array.from(prefix.matchAll(/[^/]*\/|[^/]+$/g), (m) =>
    el("a", { class: "mono", href: address(prefix.slice(0, m.index) + m[0]) }, shortName(m[0])),
  );
  return [el("a", { href: address("") }, "All keys"), ...levels];
}

/**
 * Returns a horizontal bar, which screen readers skip.
 * @param {number[]} shares The width of each part, from 0 to 1.
 */
export function bar(...shares) {
  const parts = shares.map((share, i) => {
    const part = el("span", `series-${i}`);
    part.style.width = `${(100 * Math.min(share, 1)).toFixed(1)}%`;
    return part;
  });
  return el("div", { class: "bar", "aria-hidden": "true" }, ...parts);
}

/**
 * Returns a table with a name and several figures in each row.
 * @param {string[]} columns
 * @param {{name: import("./dom.js").Child[], figures: string[]}[]} rows
 */
export function figureTable(columns, rows) {
  const body = rows.map(({ name, figures }) =>
    el(
      "tr",
      {},
      el("th", { scope: "row" }, ...name),
      ...figures.map((text, i) => el("td", { "data-label": columns[i + 1], class: text === "–" ? "none" : "" }, text)),
    ),
  );
  const head = el("tr", {}, ...columns.map((name) => el("th", { scope: "col" }, name)));
  return el("table", "figures", el("thead", {}, head), el("tbody", {}, ...body));
}

/**
 * Returns a card that explains why a request that needs root has failed.
 * @param {unknown} error
 * @param {boolean} needsRoot If false, the card shows the error's own text.
 */
export function failure(error, needsRoot = api.isRefused(error)) {
  if (!needsRoot) {
    return el("div", "card empty", el("h2", {}, "This view is not available"), el("p", {}, sentence(error)));
  }
  const expired = api.needsSignIn(error) && api.hasToken();
  return el(
    "div",
    "card empty",
    el("h2", {}, "This view needs the role root"),
    el("p", {}, expired ? "Your session has expired." : "It shows the names of all users' keys."),
    api.needsSignIn(error) && button("Sign in", signIn, "primary"),
  );
}
