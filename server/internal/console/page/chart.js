// Draws line charts of the last five minutes.

import { el, svg } from "./dom.js";

/** @typedef {{name: string, values: (number | undefined)[]}} Series An undefined value leaves a gap. */

const spanSeconds = 300;
const height = 100;

/**
 * Returns a round number that is at least n, for the top of an axis.
 * @param {number} n
 * @param {number} base 1000, or 1024 for bytes.
 */
function roundUp(n, base) {
  const unit = base ** Math.floor(Math.log(n) / Math.log(base));
  return unit * ([1, 2, 4, 6, 10, 20, 40, 60, 100, 200, 400, 600].find((step) => step * unit >= n) ?? base);
}

/**
 * Returns the path of a line. A value between two gaps becomes a dot.
 * @param {number[]} ages
 * @param {Series} series
 * @param {number} top
 */
function path(ages, { values }, top) {
  const steps = values.map((value, i) => {
    if (value === undefined) return "";
    const point = `${spanSeconds - ages[i]} ${(height * (1 - value / top)).toFixed(1)}`;
    return values[i - 1] === undefined ? `M${point}h0` : `L${point}`;
  });
  return steps.join("");
}

/**
 * Returns a chart of one or two series. Its legend shows their newest values.
 * @param {string} title
 * @param {number[]} ages The age of each value in seconds, oldest first.
 * @param {Series[]} series
 * @param {(value: number) => string} format
 */
export function chart(title, ages, series, format, base = 1000) {
  const peak = Math.max(0, ...series.flatMap((s) => s.values.map((value) => value ?? 0)));
  const top = roundUp(peak || 1, base);
  const legend = series.map(({ name, values }, i) => {
    const newest = values.at(-1);
    return el("li", `series-${i}`, `${name} `, el("strong", {}, newest === undefined ? "–" : format(newest)));
  });
  const picture = svg(
    "svg",
    { viewBox: `0 0 ${spanSeconds} ${height}`, preserveAspectRatio: "none" },
    svg("path", { class: "grid", d: [0, height / 2, height].map((y) => `M0 ${y}h${spanSeconds}`).join("") }),
    ...series.map((s, i) => svg("path", { class: `series-${i}`, d: path(ages, s, top) })),
  );
  return el(
    "section",
    "card chart",
    el("h2", {}, title),
    el("ul", "legend", ...legend),
    el(
      "div",
      { class: "plot", role: "img", "aria-label": `${title}: at most ${format(peak)} in the last five minutes` },
      el("div", "y-axis", ...[top, top / 2].map((n) => el("span", {}, peak > 0 && format(n))), el("span", {}, "0")),
      picture,
      el("div", "x-axis", el("span", {}, "5 min ago"), el("span", {}, "now")),
    ),
  );
}
