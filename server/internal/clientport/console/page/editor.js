// A text field that can edit any bytes.

import { escaped, fromArray, notations } from "./bytes.js";
import { field } from "./dialog.js";
import { button, el, fill, notice } from "./dom.js";
import { sentence, size } from "./format.js";

/** @import { Bytes } from "./bytes.js" */

/** The size above which a value is put into the text field only on request, because the field gets slow. */
const largeBytes = 256 << 10;

/** The size above which a file is not read. Members accept 1.5 MiB by default. */
const maxFileBytes = 10 << 20;

/**
 * Returns an editor. Its method value() throws an error if the text has an invalid escape sequence.
 * @param {Bytes} initial
 */
export function valueEditor(initial) {
  const area = el("textarea", { rows: "14", spellcheck: "false", autocapitalize: "off", autocorrect: "off" });
  const select = el("select", { "aria-label": "Notation" }, ...notations.map((n) => el("option", {}, n.name)));
  const file = el("input", { type: "file", hidden: "" });
  const hint = el("span", "muted", "\\xff is a byte, \\r a carriage return, \\\\ a backslash.");
  const literal = el(
    "span",
    "row muted",
    "Backslashes are stored as typed.",
    button("Read them as escapes", readAsEscaped),
  );
  const problem = el("div", { role: "alert" });
  let notation = notations[0];
  let changed = false;
  /** @type {Bytes | undefined} */
  let largeValue; // the value while it is not in the text field
  const value = () => largeValue ?? notation.parse(area.value);
  const label = field("Value", area);
  const placeholder = el("div", "card empty");

  /** @param {Bytes} bytes */
  function load(bytes, asText = bytes.length <= largeBytes) {
    largeValue = asText ? undefined : bytes;
    label.hidden = select.hidden = hint.hidden = literal.hidden = !asText;
    placeholder.hidden = asText;
    fill(problem);
    if (asText) return show(bytes);
    const editAsText = () => {
      load(bytes, true);
      area.focus();
    };
    fill(
      placeholder,
      `The value has ${size(bytes.length)}. Loading a file is faster than editing it here.`,
      button("Edit as text", editAsText),
    );
  }

  /**
   * Shows bytes in the first of the notations that can represent them.
   * @param {Bytes} bytes
   */
  function show(bytes, candidates = notations) {
    for (const candidate of candidates) {
      const text = candidate.format(bytes);
      if (text === undefined) continue;
      notation = candidate;
      area.value = text;
      area.setSelectionRange(0, 0);
      return showNotation();
    }
    throw new Error("this notation can't show the value without changing it");
  }

  function showNotation() {
    select.value = notation.name;
    hint.hidden = notation !== escaped;
    literal.hidden = notation === escaped || !area.value.includes("\\");
    fill(problem);
  }

  /** Changes the notation but keeps the text, unlike the menu, which keeps the value. */
  function readAsEscaped() {
    if (notation.parse("\n") !== "\n") area.value = area.value.replaceAll("\n", "\\r\n");
    notation = escaped;
    changed = true;
    showNotation();
    area.focus();
  }

  area.oninput = () => {
    changed = true;
    showNotation();
  };
  select.onchange = () => {
    try {
      show(value(), [notations[select.selectedIndex]]);
    } catch (error) {
      select.value = notation.name;
      fill(problem, notice("warn", sentence(error)));
    }
  };
  file.onchange = async () => {
    const chosen = file.files?.[0];
    if (!chosen) return;
    try {
      if (chosen.size > maxFileBytes) throw new Error(`the file is larger than ${size(maxFileBytes)}`);
      load(fromArray(new Uint8Array(await chosen.arrayBuffer())));
      changed = true;
    } catch (error) {
      fill(problem, notice("warn", sentence(error)));
    }
    file.value = "";
  };

  load(initial);
  const tools = el(
    "div",
    "row",
    select,
    button("Load a file", () => file.click()),
    file,
    hint,
    literal,
  );
  return { element: el("div", "stack", label, placeholder, tools, problem), value, changed: () => changed };
}
