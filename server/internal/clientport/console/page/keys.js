// The key browser: connects the address and the search field with the list and the selected key.

import { loadSession, signIn } from "./account.js";
import * as api from "./api.js";
import { escapeKey, parseEscaped } from "./bytes.js";
import { button, byId, el, fill, icon, notice } from "./dom.js";
import { createKey } from "./edit.js";
import { sentence } from "./format.js";
import { showKey } from "./key.js";
import { markSelected, showList } from "./list.js";
import { newReader } from "./reader.js";
import { currentRoute, folderOf, link, reload } from "./route.js";

const search = /** @type {HTMLInputElement} */ (byId("search"));
const flat = /** @type {HTMLInputElement} */ (byId("flat"));
const typingPauseMs = 150;
const read = newReader(document.body);

/** @type {api.Session | undefined} */
let session;
/**
 * The route that the list shows.
 * @type {import("./route.js").Route | undefined}
 */
let listed;
let typingTimer = 0;

/** Loads the user's permissions, and then shows the keys or the reason why they can't be shown. */
export const loadKeys = () => read(loadSession, showSession);

/**
 * @param {api.Session | undefined} loaded
 * @param {unknown} [problem]
 */
function showSession(loaded, problem) {
  session = loaded?.read.length ? loaded : undefined;
  listed = undefined;
  byId("browser").hidden = !session;
  byId("no-access").hidden = !!session;
  if (session) return showKeys();

  if (api.needsSignIn(problem)) {
    const why = api.hasToken() ? "Your session has expired." : "This cluster has users and roles.";
    fill(
      byId("no-access"),
      el("h2", {}, "Sign in to see keys"),
      el("p", {}, why),
      button("Sign in", signIn, "primary"),
    );
  } else {
    const why = loaded ? `The user ${loaded.user} may not read any key.` : sentence(problem);
    fill(byId("no-access"), el("h2", {}, "Keys are not available"), el("p", {}, why));
  }
}

/** Shows the list and the key that the address names. */
export function showKeys() {
  if (!session || byId("keys").hidden) {
    listed = undefined;
    return;
  }
  const route = currentRoute();
  if (listed?.prefix !== route.prefix || listed.flat !== route.flat) {
    if (typedPrefix() !== route.prefix) search.value = escapeKey(route.prefix);
    showList(route.prefix, route.flat);
  }
  listed = route;
  flat.checked = route.flat;
  byId("create").hidden = !mayCreate(session, folderOf(route.prefix));
  byId("browser").classList.toggle("has-key", route.key !== "");
  markSelected();
  showKey(route.key, route.revision);
}

/**
 * Reports whether the user may write any key in a folder.
 * @param {api.Session} session
 * @param {string} folder
 */
const mayCreate = (session, folder) =>
  session.write.some(({ from, to }) => from.startsWith(folder) || (from < folder && (!to || folder < to)));

/** Returns the bytes in the search field, or the error if it has an invalid escape sequence. */
function typedPrefix() {
  try {
    return parseEscaped(search.value);
  } catch (error) {
    return /** @type {Error} */ (error);
  }
}

function runSearch() {
  clearTimeout(typingTimer);
  if (byId("keys").hidden) return;
  const prefix = typedPrefix();
  if (prefix instanceof Error) return fill(byId("list-notice"), notice("warn", prefix.message));
  history.replaceState(null, "", link({ prefix, key: "" }));
  listed = undefined;
  showKeys();
}

search.oninput = () => {
  clearTimeout(typingTimer);
  typingTimer = setTimeout(runSearch, typingPauseMs);
};
search.onkeydown = (event) => {
  if (event.key !== "ArrowDown") return;
  event.preventDefault();
  byId("entries").querySelector("a")?.focus();
};
byId("search-form").onsubmit = (event) => {
  event.preventDefault();
  runSearch();
};
flat.onchange = () => (location.hash = link({ flat: flat.checked }));
byId("create").onclick = () => createKey(folderOf(currentRoute().prefix));
byId("refresh").onclick = () => reload();
byId("refresh").append(icon("refresh"));
addEventListener("hashchange", () => clearTimeout(typingTimer));
addEventListener("keydown", (event) => {
  if (event.key !== "/" || !search.offsetParent || document.activeElement?.closest("input, dialog")) return;
  event.preventDefault();
  search.focus();
  search.select();
});
