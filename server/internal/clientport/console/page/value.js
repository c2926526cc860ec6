// Shows values, and the difference between two values.

import { decode, encode, escapeChar, hexDump, plainText, toArray, unprintable } from "./bytes.js";
import { button, el, fill, toast } from "./dom.js";
import { indentJSON, size } from "./format.js";

/** @import { Bytes } from "./bytes.js" */

/** How much of a value is shown at first. Browsers need seconds to lay out a megabyte. */
const shownBytes = 32 << 10;

/** The number of escape sequences above which they are no longer highlighted. */
const maxMarks = 2000;

/**
 * Returns bytes as text, with a highlighted escape sequence for each unprintable character.
 * @param {Bytes} bytes
 */
export function printable(bytes) {
  const parts = decode(bytes)
    .split(unprintable)
    .map((part, i) => (i % 2 ? escapeChar(part) : part));
  if (parts.length > 2 * maxMarks) return [parts.join("")];
  return parts.map((part, i) => (i % 2 ? el("mark", {}, part) : part));
}

/**
 * Returns the first bytes of a value, without cutting a character in two.
 * @param {Bytes} value
 * @param {number} limit
 */
const head = (value, limit) => value.slice(0, limit) + value.slice(limit).match(/^[\x80-\xbf]{0,3}/);

/**
 * Reports whether a value is a JSON object or array.
 * @param {Bytes} value
 */
function isJSON(value) {
  try {
    return JSON.parse(value) instanceof Object;
  } catch {
    return false;
  }
}

/**
 * @param {Bytes} key
 * @param {Bytes} value
 */
function download(key, value) {
  const href = URL.createObjectURL(new Blob([toArray(value)], { type: "application/octet-stream" }));
  el("a", { href, download: key.slice(-100).match(/[\w.-]+$/)?.[0] ?? "value" }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}

/** @param {string} text */
function copy(text) {
  navigator.clipboard.writeText(text).then(
    () => toast("Copied"),
    () => toast("The browser does not allow copying"),
  );
}

/**
 * Returns a viewer that shows a value as text, as indented JSON or in hexadecimal.
 * @param {Bytes} key
 * @param {Bytes} value
 */
export function valueViewer(key, value) {
  if (!value) return el("p", "empty", "The value is empty.");
  const output = el("pre", { tabindex: "0", role: "group", "aria-label": "Value" });
  const rest = el("p", "row muted");
  const modes = ["Text", ...(isJSON(value) ? ["JSON"] : []), "Hex"].map((mode) => button(mode, () => show(mode)));

  /** @param {string} mode */
  function show(mode, limit = shownBytes) {
    const all = mode === "JSON" ? indentJSON(value) : value;
    const part = head(all, limit);
    for (const b of modes) b.ariaPressed = String(b.textContent === mode);
    output.classList.toggle("hex", mode === "Hex");
    fill(output, ...(mode === "Hex" ? [hexDump(part)] : printable(part)));
    rest.hidden = part === all;
    fill(
      rest,
      `The first ${size(part.length)} are shown.`,
      button("Show all", () => {
        show(mode, all.length);
        output.focus();
      }),
    );
  }

  show("Text");
  const text = plainText(value);
  const tools = el(
    "div",
    "row",
    el("div", { class: "segments", role: "group", "aria-label": "Show the value as" }, ...modes),
    isSecureContext && text && button("Copy", () => copy(text), "quiet"),
    button("Download", () => download(key, value), "quiet"),
  );
  return el("div", "viewer stack", tools, output, rest);
}

/**
 * Returns a viewer for the hunks of a unified diff.
 * @param {string} diff
 */
export function diffViewer(diff) {
  const lines = diff.split("\n").slice(0, -1);
  const output = el("pre", { class: "difference lines", tabindex: "0", role: "group", "aria-label": "Difference" });
  const more = button("Show more lines", showMore);
  function showMore() {
    for (const line of lines.splice(0, 500)) {
      const tag = line[0] === "-" ? "del" : line[0] === "+" ? "ins" : "span";
      output.append(/^[-+ ]/.test(line) ? el(tag, {}, ...printable(encode(line.slice(1)))) : el(tag, "muted", line));
    }
    more.hidden = lines.length === 0;
  }
  showMore();
  return [output, more];
}

/**
 * Returns the part of two values from their first to their last changed line.
 * @param {Bytes} before
 * @param {Bytes} after
 */
export function difference(before, after) {
  if (before === after) return el("p", "muted", before ? "The value stays the same." : "The value is empty.");
  const contextBytes = 200; // of a long line, before the first and after the last change
  const maxBytes = 4096;
  const shorter = Math.min(before.length, after.length);
  let start = 0; // the number of bytes to omit at the start
  let end = 0; // and at the end
  while (start < shorter && before[start] === after[start]) start++;
  while (start + end < shorter && before.at(-1 - end) === after.at(-1 - end)) end++;
  for (let n = 0; n < contextBytes && start > 0 && before[start - 1] !== "\n"; n++) start--;
  for (let n = 0; n < contextBytes && end > 0 && before.at(-end) !== "\n"; n++) end--;

  /**
   * @param {"del" | "ins"} tag
   * @param {Bytes} value
   */
  function side(tag, value) {
    const changed = value.slice(start, value.length - end);
    const part = head(changed, maxBytes);
    return (
      part && el(tag, {}, ...printable(part), part !== changed && `\n… and ${size(changed.length - part.length)} more`)
    );
  }
  /** @param {number} bytes */
  const omitted = (bytes) => bytes > 1 && el("span", "muted", `… ${size(bytes)} unchanged`);
  return el(
    "pre",
    { class: "difference", tabindex: "0", role: "group", "aria-label": "Changes" },
    omitted(start),
    side("del", before),
    side("ins", after),
    omitted(end),
  );
}
