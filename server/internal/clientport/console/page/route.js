// Keeps the selected prefix and key in the address, so that links, reloading and the back button work.

import { hex } from "./bytes.js";

/** @import { Bytes } from "./bytes.js" */
/** @typedef {{prefix: Bytes, key: Bytes, revision: string, flat: boolean}} Route An empty string means none. */

// URLSearchParams would replace bytes that are not UTF-8.
/** @param {Bytes} bytes */
export const quote = (bytes) => bytes.replace(/[^\w/.~-]/g, (byte) => `%${hex(byte)}`);
/** @param {string} text */
const unquote = (text) => text.replace(/%([\da-f]{2})/gi, (_, digits) => String.fromCharCode(parseInt(digits, 16)));

/**
 * Returns a key up to and including its last slash.
 * @param {Bytes} key
 */
export const folderOf = (key) => key.slice(0, key.lastIndexOf("/") + 1);

/** Returns the parameters in the address. */
export const addressFields = () =>
  new Map(Array.from(location.hash.matchAll(/[?&](\w+)=([^&]*)/g), (m) => [m[1], unquote(m[2])]));

/**
 * Returns a query, including its "?", with the fields that are not empty.
 * @param {Record<string, Bytes>} fields
 */
export function queryOf(fields) {
  const present = Object.entries(fields).filter(([, value]) => value);
  return present.map(([name, value], i) => `${i ? "&" : "?"}${name}=${quote(value)}`).join("");
}

/** @returns {Route} */
export function currentRoute() {
  const fields = addressFields();
  const key = fields.get("key") ?? "";
  return {
    prefix: fields.get("prefix") ?? folderOf(key),
    key,
    revision: fields.get("revision") ?? "",
    flat: fields.has("flat"),
  };
}

/**
 * Returns the address of the current route with some fields changed.
 * @param {Partial<Route>} changes
 */
export function link(changes) {
  const { prefix, key, revision, flat } = { ...currentRoute(), revision: "", ...changes };
  const fields = [
    prefix !== folderOf(key) && `prefix=${quote(prefix)}`,
    key && `key=${quote(key)}`,
    revision && `revision=${quote(revision)}`,
    flat && "flat=1",
  ];
  const query = fields.filter(Boolean).join("&");
  return query ? `#/keys?${query}` : "#/keys";
}

/**
 * Returns the address of a key in the key browser.
 * @param {Bytes} key
 */
export const keyLink = (key) => link({ prefix: folderOf(key), key });

/**
 * Returns the address of a prefix in a view.
 * @param {"load" | "space"} view
 * @param {Bytes} prefix
 */
export const prefixLink = (view, prefix) => (prefix ? `#/${view}?prefix=${quote(prefix)}` : `#/${view}`);

/** Loads the user's permissions and the keys again, at another address if one is given. */
export function reload(address = location.hash) {
  if (address !== location.hash) history.pushState(null, "", address);
  dispatchEvent(new Event("reload-keys"));
}
