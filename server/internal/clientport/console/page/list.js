// Lists the keys and folders that have a prefix, one page at a time.

import { withSignIn } from "./account.js";
import * as api from "./api.js";
import { byId, el, fill, icon, notice } from "./dom.js";
import { count, sentence } from "./format.js";
import { staleNotice } from "./key.js";
import { pathLinks, shortName } from "./prefixes.js";
import { newReader } from "./reader.js";
import { folderOf, link } from "./route.js";

/** @import { Bytes } from "./bytes.js" */

const list = byId("entries");
const more = byId("more");
const read = newReader(byId("keys"));

/** The texts for an empty list with and without a prefix, by how many of its possible keys the user may read. */
const emptyTexts = {
  all: ["No key has this prefix.", "There are no keys."],
  some: ["No key that you may read has this prefix.", "There are no keys that you may read."],
  none: ["You may not read keys with this prefix.", "You may not read any key."],
};

/** The address of the list that is shown. */
let shownAddress = "";

/**
 * Shows the first page of a list, or appends the page that starts at the key from.
 * A list that is shown already is refreshed, and keeps its length and scroll position.
 * @param {Bytes} prefix
 * @param {boolean} flat
 */
export function showList(prefix, flat, from = "") {
  list.ariaBusy = "true";
  const address = link({ prefix, flat, key: "" });
  async function load() {
    const page = await withSignIn(() => api.list(prefix, from, flat));
    while (!from && address === shownAddress && page.next && page.entries.length < list.children.length) {
      const following = await api.list(prefix, page.next, flat);
      page.entries.push(...following.entries);
      page.next = following.next;
      page.stale ||= following.stale;
    }
    return page;
  }
  read(load, (page, error) => {
    showPage(prefix, flat, from, page, error);
    if (page) from = ""; // after an outage, the earlier pages are refreshed too
  });
}

/**
 * @param {Bytes} prefix
 * @param {boolean} flat
 * @param {Bytes} from
 * @param {Awaited<ReturnType<typeof api.list>> | undefined} page
 * @param {unknown} error
 */
function showPage(prefix, flat, from, page, error) {
  const address = link({ prefix, flat, key: "" });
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
  fill(
    byId("count"),
    page && (next ? `The first ${total}` : list.firstChild ? total : emptyTexts[page.readable][prefix ? 0 : 1]),
  );
  fill(byId("list-notice"), page ? page.stale && staleNotice() : notice("bad", sentence(error)));
  fill(byId("path"), ...pathLinks(folderOf(prefix), (folder) => link({ prefix: folder, key: "" })));
  markSelected();
  if (hadFocus) (links.find((a) => a.ariaCurrent === "true") ?? links[0])?.focus();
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
