// Shows modal dialogs.

import { button, el, fill, notice } from "./dom.js";
import { sentence } from "./format.js";

/**
 * @typedef {object} Dialog
 * @property {string} title
 * @property {import("./dom.js").Child[]} content
 * @property {string} action The label of the button that submits the dialog.
 * @property {boolean} [danger] Whether the action destroys something.
 * @property {boolean} [wide]
 * @property {() => Promise<boolean | void>} [submit] The dialog stays open if submit returns false or throws an error.
 * @property {() => boolean} [unsaved] Reports whether closing would lose the user's work.
 */

/**
 * Shows a dialog, and reports whether the user submitted it.
 * @param {Dialog} options
 * @returns {Promise<boolean>}
 */
export function showDialog({ title, content, action, danger, wide, submit, unsaved }) {
  const problem = el("div", { role: "alert" });
  const accept = el("button", danger ? "primary danger" : "primary", action);
  const form = el(
    "form",
    "stack",
    el("h2", {}, title),
    ...content,
    problem,
    el("div", "row end", button("Cancel", cancel), accept),
  );
  const dialog = el("dialog", { "aria-label": title, class: wide ? "wide" : "" }, form);
  const busy = () => accept.ariaDisabled === "true";

  async function cancel() {
    if (busy()) return;
    if (
      !unsaved?.() ||
      (await showDialog({ title: "Discard your changes?", content: [], action: "Discard", danger: true }))
    )
      dialog.close();
  }

  /** @param {Event} event */
  function warnIfUnsaved(event) {
    if (unsaved?.()) event.preventDefault();
  }

  form.onsubmit = async (event) => {
    event.preventDefault();
    if (busy()) return;
    accept.ariaDisabled = "true"; // a disabled button would lose the focus
    fill(problem);
    try {
      if ((await submit?.()) !== false) dialog.close("submitted");
    } catch (error) {
      fill(problem, notice("bad", sentence(error)));
    }
    accept.ariaDisabled = null;
  };
  dialog.onkeydown = (event) => {
    if (event.isComposing) return;
    if (event.repeat && event.key === "Enter" && !(event.target instanceof HTMLTextAreaElement)) {
      return event.preventDefault(); // a key that is held down must not confirm the next dialog too
    }
    if (event.key === "Escape") cancel();
    else if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) form.requestSubmit();
    else return;
    event.preventDefault();
  };
  dialog.oncancel = (event) => {
    if (event.target !== dialog) return; // a file input sends this event too
    event.preventDefault();
    cancel();
  };
  addEventListener("beforeunload", warnIfUnsaved);
  document.body.append(dialog);
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.onclose = () => {
      removeEventListener("beforeunload", warnIfUnsaved);
      dialog.remove();
      resolve(dialog.returnValue === "submitted");
    };
  });
}

/**
 * Returns an input with a label above it.
 * @param {string} label
 * @param {HTMLElement} input
 */
export const field = (label, input) => el("label", "field", label, input);
