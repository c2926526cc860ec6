// Draws line charts of the last five minutes, in which the user can point at a moment and select it.

import { el, svg, update } from "./dom.js";
import { clock } from "./format.js";

/** @typedef {{name: string, values: (number | undefined)[]}} Series An undefined value leaves a gap. */
/** @typedef {{time: string, age_seconds: number}} Moment */

const spanSeconds = 300;
const height = 100;
/** @type {Record<string, number>} By how many moments each key moves. Zero selects the moment. */
const keySteps = { ArrowLeft: -1, ArrowRight: 1, PageDown: -10, PageUp: 10, Home: -Infinity, End: Infinity, Enter: 0 };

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
 * Returns the index of the largest number.
 * @param {number[]} numbers
 */
const indexOfMax = (numbers) => numbers.indexOf(Math.max(...numbers));

/**
 * Returns the index of the series that is furthest above its median at index i, or -1 if all are zero there.
 * @param {Series[]} series
 * @param {number} i
 */
function risenSeries(series, i) {
  const all = series.map((s) => s.values.map((value) => value ?? 0));
  if (all.every((values) => !values[i])) return -1;
  const rises = all.map((values) => values[i] - values.toSorted((a, b) => a - b)[values.length >> 1]);
  return indexOfMax(rises.some((rise) => rise > 0) ? rises : all.map((values) => values[i]));
}

/**
 * Returns a chart of one or two series, and the function that draws it.
 * @param {string} title
 * @param {(value: number) => string} format
 * @param {number} base As for roundUp.
 * @param {(time: string) => void} onPoint Gets "" when the user stops pointing.
 * @param {(time: string, series: number) => void} onSelect Also gets the result of risenSeries.
 */
export function newChart(title, format, base, onPoint, onSelect) {
  const legend = el("ul", "legend");
  const axis = el("div", "y-axis");
  const picture = svg("svg", { viewBox: `0 0 ${spanSeconds} ${height}`, preserveAspectRatio: "none" });
  const label = el("time");
  const plot = el("div", { class: "plot", role: "slider", tabindex: "0", "aria-label": title }, axis);
  plot.append(el("div", "area", picture, label), el("div", "x-axis", el("span", {}, "5 min ago"), "now"));
  const element = el("section", "card chart", el("h2", {}, title), legend, plot);
  plot.onpointerleave = plot.onblur = () => onPoint("");

  /**
   * The legend shows the values at the time that is pointed at, or else selected, or else newest.
   * @param {Moment[]} moments Oldest first.
   * @param {Series[]} series
   * @param {string} pointed
   * @param {string} selected
   */
  function draw(moments, series, pointed, selected) {
    const ages = moments.map((m) => m.age_seconds);
    const peak = Math.max(0, ...series.flatMap((s) => s.values.map((value) => value ?? 0)));
    const top = roundUp(peak || 1, base);
    /** @param {string} time */
    const find = (time) => moments.findIndex((m) => Math.abs(Date.parse(m.time) - Date.parse(time)) <= 1000);
    /** @type {(name: string, i: number) => Node | false} */
    const mark = (name, i) => i >= 0 && svg("path", { class: name, d: `M${spanSeconds - ages[i]} 0v${height}` });
    const marked = find(pointed || selected);
    const shown = marked < 0 ? ages.length - 1 : marked;
    const texts = series.map(({ values }) => (values[shown] === undefined ? "–" : format(values[shown])));

    element.classList.toggle("idle", !peak);
    update(legend, ...series.map((s, i) => el("li", `series-${i}`, `${s.name} `, el("strong", {}, texts[i]))));
    update(axis, ...[top, top / 2].map((n) => el("span", {}, peak > 0 && format(n))), "0");
    update(
      picture,
      svg("path", { class: "grid", d: [0, height / 2, height].map((y) => `M0 ${y}h${spanSeconds}`).join("") }),
      ...series.map((s, i) => svg("path", { class: `series-${i}`, d: path(ages, s, top) })).reverse(),
      mark("selected", find(selected)),
      mark("pointed", find(pointed)),
    );
    update(label, marked >= 0 && clock.format(new Date(moments[marked].time)));
    plot.ariaValueNow = (100 * (1 - (ages[shown] ?? 0) / spanSeconds)).toFixed(1);
    plot.ariaValueText = [label.textContent || "now", ...series.map((s, i) => `${s.name} ${texts[i]}`)].join(", ");
    label.style.left = `min(${plot.ariaValueNow}%, 100% - 1.5rem)`;

    /** @type {(i: number) => void} */
    const point = (i) => onPoint(moments[i]?.time ?? "");
    /** @type {(i: number) => void} */
    const select = (i) => moments[i] && onSelect(moments[i].time, risenSeries(series, i));
    /**
     * Returns the index of the moment under the pointer. It prefers a peak nearby, because a step is under 2 px wide.
     * @param {PointerEvent} event
     */
    function locate({ clientX, pointerType }) {
      const { right, width } = picture.getBoundingClientRect();
      const reach = pointerType === "mouse" ? 1.5 : 24;
      const scores = ages.map((age, i) => {
        const distance = Math.abs(right - (width * age) / spanSeconds - clientX) / reach;
        const level = series.reduce((sum, s) => sum + (s.values[i] ?? 0), 0) / top;
        return (distance <= 1 ? level : 0) - distance / 10;
      });
      return indexOfMax(scores);
    }
    plot.onpointerdown = plot.onpointermove = (event) => point(locate(event));
    plot.onpointerup = (event) => event.button === 0 && select(locate(event));
    plot.onkeydown = (event) => {
      const move = keySteps[event.key];
      if (event.altKey || event.ctrlKey || event.metaKey || move === undefined) return;
      event.preventDefault();
      if (move === 0) select(shown);
      else point(Math.max(0, Math.min(shown + move, ages.length - 1)));
    };
  }
  return { element, draw };
}
