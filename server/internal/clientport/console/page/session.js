// Shows the end of a session of `muster console`.

import { RequestError } from "./api.js";
import { byId, el, update } from "./dom.js";

/** Whether `muster console` serves this page. */
export const inSession = /^\/session-\w{26}\//.test(location.pathname);

/**
 * Reports whether a request has failed because the command no longer serves this session. If only a member fails, the
 * command responds with 502.
 * @param {unknown} error
 */
export const hasEnded = (error) =>
  inSession && (error instanceof TypeError || (error instanceof RequestError && error.status === 410));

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
