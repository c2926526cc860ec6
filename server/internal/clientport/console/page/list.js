// Lists the keys and folders that have a prefix, one page at a time.

import { withSignIn } from "./account.js";
import * as api from "./api.js";
import { byId, el, fill, icon, notice } from "./dom.js";
import { count, sentence } from "./format.js";
import { staleNotice } from "./key.js";
import { pathLinks, shortName } from "./prefixes.js";
import { folderOf, link } from "./route.js";

/** @import { Bytes } from "./bytes.js" */

const list = byId("entries");
const more = byId("more");

/** Counts the calls of showList, so that a late response does not replace a newer one. */
let calls = 0;

/** The address of the list that is shown. */
let shownAddress = "";

/**
 * Shows the first page of a list, or appends the page that starts at the key from.
 * A list that is shown already is refreshed, and keeps its length and scroll position.
 * @param {Bytes} prefix
 * @param {boolean} flat
 */
export async function showList(prefix, flat, from = "") {
  const call = ++calls;
  list.ariaBusy = "true";
  const address = link({ prefix, flat, key: "" });
  const isRefresh = !from && address === shownAddress;
  let page, problem;
  try {
    page = await withSignIn(() => api.list(prefix, from, flat));
    while (isRefresh && page.next && page.entries.length < list.children.length) {
      const following = await api.list(prefix, page.next, flat);
      page.entries.push(...following.entries);
      page.next = following.next;
    }
  } catch (error) {
    problem = notice("bad", sentence(error));
  }
  if (call !== calls) return;
  const hadFocus = document.activeElement?.closest("#entries, #path, #more");
  const links = page?.entries.map((entry) => entryLink(entry, prefix)) ?? [];
  const next = page?.next ?? from;
  if (address !== shownAddress) list.scrollTop = 0;
  shownAddress = address;
  if (!from) fill(list);
  list.append(...links.map((a) => el("li", {}, a)));
  list.ariaBusy = null;
  more.hidden = !next;
  more.onclick = () => showList(prefix, flat, next);
  const total = count(list.children.length, "entry", "entries");
  const none = prefix ? "No key has this prefix." : "There are no keys to show.";
  fill(byId("count"), page && (next ? `The first ${total}` : list.firstChild ? total : none));
  fill(byId("list-notice"), problem, page?.stale && staleNotice());
  fill(byId("path"), ...pathLinks(folderOf(prefix), (folder) => link({ prefix: folder, key: "" })));
  markSelected();
  if (hadFocus) links[0]?.focus();
}

/**
 * @param {api.Entry} entry
 * @param {Bytes} prefix
 */
function entryLink({ key, folder }, prefix) {
  const name = key.slice(folderOf(prefix).length) || key;
  const href = link(folder ? { prefix: key, key: "" } : { prefix, key });
  return el(
    "a",
    { href, class: folder ? "folder" : "" },
    icon(folder ? "folder" : "key"),
    el("span", {}, shortName(name)),
  );
}

/** Highlights the selected key, and makes it the list's only stop for the Tab key. */
export function markSelected() {
  const links = [...list.querySelectorAll("a")];
  const address = link({});
  const selected = links.find((a) => a.hash === address);
  for (const a of links) {
    a.ariaCurrent = String(a === selected);
    a.tabIndex = a === (selected ?? links[0]) ? 0 : -1;
  }
}

list.onkeydown = (event) => {
  const links = [...list.querySelectorAll("a")];
  const i = links.findIndex((a) => a === event.target);
  const target = {
    ArrowDown: links[i + 1] ?? more,
    ArrowUp: links[i - 1] ?? byId("search"),
    Home: links[0],
    End: links.at(-1),
  }[event.key];
  if (!target) return;
  event.preventDefault();
  target.focus();
};
