// Shows the end of a session of `muster console`.

import { byId, el, update } from "./dom.js";

const views = /** @type {HTMLElement} */ (document.querySelector("main"));
const advice = el("p", {}, "Run ", el("code", {}, "muster console"), " again to open a new one.");
const title = "The session has ended";
const message = el("main", {}, el("div", { class: "card empty", role: "alert" }, el("h1", {}, title), advice));

/**
 * Shows a message in place of the views, or shows the views again: a broken SSH tunnel may come back.
 * @param {boolean} ended
 */
export function showEnded(ended) {
  views.hidden = ended;
  if (!ended) return message.remove();
  if (!message.isConnected) views.after(message);
  document.title = title;
  update(byId("health"));
}
