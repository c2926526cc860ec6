// Sends the requests that need a user. The Go files of package console describe the fields.

/** @import { Bytes } from "./bytes.js" */
/** @typedef {{from: Bytes, to: Bytes}} Span An empty "to" means that there is no upper end. */
/** @typedef {{user: string, read: Span[], write: Span[]}} Session */
/** @typedef {{key: Bytes, folder: boolean}} Entry */
/** @typedef {{value: Bytes, size: number, revision: string, created: string, version: string, lease: string}} Version */

const tokenItem = "muster-token";
const timeoutMs = 60_000;

/** Whether `muster console` serves this page. */
export const inSession = /^\/session-\w{26}\//.test(location.pathname);

export class RequestError extends Error {
  /**
   * @param {number} status
   * @param {string} message
   * @param {boolean} ended Whether the session of `muster console` has ended.
   */
  constructor(status, message, ended = false) {
    super(message);
    this.status = status;
    this.ended = ended;
  }
}

/**
 * Reports whether the token is missing or no longer valid.
 * @param {unknown} error
 */
export const needsSignIn = (error) => error instanceof RequestError && error.status === 401;

/**
 * Reports whether the user has not signed in, or lacks a permission.
 * @param {unknown} error
 */
export const isRefused = (error) => error instanceof RequestError && [401, 403].includes(error.status);

/**
 * Reports whether a write failed because the key had changed.
 * @param {unknown} error
 */
export const isConflict = (error) => error instanceof RequestError && error.status === 409;

/**
 * Reports whether the member or its cluster did not respond. A write may have happened.
 * @param {unknown} error
 */
export const isUnavailable = (error) => error instanceof RequestError && error.status >= 500;

/**
 * Reports whether `muster console` no longer serves this page.
 * @param {unknown} error
 */
export const hasEnded = (error) => error instanceof RequestError && error.ended;

/**
 * Returns the header that identifies a user who has signed in.
 * @returns {Record<string, string>}
 */
function authorization() {
  const token = sessionStorage.getItem(tokenItem);
  return token ? { Authorization: token } : {};
}

/**
 * @param {string} name
 * @param {object} request
 * @param {string[]} byteFields The response's fields that are in base64.
 * @param {AbortSignal[]} signals
 */
function call(name, request, byteFields = [], ...signals) {
  const options = {
    method: "POST",
    headers: { "Content-Type": "application/json", ...authorization() },
    body: JSON.stringify(request),
    signal: AbortSignal.any([AbortSignal.timeout(timeoutMs), ...signals]),
  };
  return send(`console/api/${name}`, options, byteFields);
}

/**
 * Returns the response to a GET request. Without X-Requested-With, a refusal would make the browser ask for a password.
 * @param {string} path
 * @param {AbortSignal} signal
 */
export const getJSON = (path, signal) =>
  send(path, { cache: "no-store", headers: { "X-Requested-With": "console", ...authorization() }, signal });

/**
 * @param {string} path
 * @param {RequestInit} options
 * @param {string[]} byteFields
 */
async function send(path, options, byteFields = []) {
  let response, body;
  try {
    response = await fetch(path, options);
    body = await response.text();
  } catch (error) {
    // If only a member fails, `muster console` responds with 502. A timeout is no TypeError.
    if (inSession && error instanceof TypeError) throw new RequestError(503, "the session has ended", true);
    throw new RequestError(503, "the member does not respond");
  }
  if (inSession && response.status === 410) throw new RequestError(410, "the session has ended", true);
  if (!response.ok) {
    const type = response.headers.get("Content-Type");
    if (type === "application/json") throw new RequestError(response.status, JSON.parse(body).error);
    throw new RequestError(
      response.status,
      (type?.startsWith("text/plain") && body) || `HTTP status ${response.status}`,
    );
  }
  return JSON.parse(body, (field, value) => (byteFields.includes(field) ? atob(value ?? "") : value));
}

/**
 * Gets a token, and keeps it until the tab is closed.
 * @param {string} name
 * @param {string} password
 */
export async function signIn(name, password) {
  sessionStorage.setItem(tokenItem, await call("sign-in", { name, password }));
}

export const signOut = () => sessionStorage.removeItem(tokenItem);
export const hasToken = () => sessionStorage.getItem(tokenItem) !== null;

/** @returns {Promise<Session>} */
export const session = () => call("session", {}, ["from", "to"]);

/**
 * @param {Bytes} prefix
 * @param {Bytes} from
 * @param {boolean} flat
 * @returns {Promise<{entries: Entry[], next: Bytes, readable: "all" | "some" | "none", stale: boolean}>}
 */
export const list = (prefix, from, flat) =>
  call("list", { prefix: btoa(prefix), from: btoa(from), flat }, ["key", "next"]);

/**
 * @param {Bytes} key
 * @returns {Promise<Version & {writable: boolean, stale: boolean}>}
 */
export const get = (key, revision = "0") => call("get", { key: btoa(key), revision }, ["value"]);

/**
 * @param {Bytes} key
 * @param {string} against
 * @param {string} revision
 * @returns {Promise<{diff: string}>}
 */
export const diff = (key, against, revision) => call("get", { key: btoa(key), against, revision });

/**
 * @param {Bytes} key
 * @returns {Promise<{versions: Version[], next: string, compacted: string}>}
 */
export const history = (key, revision = "0") => call("history", { key: btoa(key), revision }, ["value"]);

/**
 * @param {string} id
 * @returns {Promise<{left: number, granted: number}>}
 */
export const lease = (id) => call("lease", { id });

/** @type {(name: "leases" | "locks", request: object, signal: AbortSignal) => Promise<import("./leases.js").Table>} */
export const table = (name, request, signal) => call(name, request, ["key", "value", "lock"], signal);

/**
 * Reports whether a version has a value, unlike a deletion.
 * @param {Version | undefined} version
 */
export const exists = (version) => version !== undefined && version.version !== "0";

/**
 * Puts a key, or deletes it if value is undefined, if the key is still in the version that the user saw.
 * @param {Bytes} key
 * @param {Bytes | undefined} value
 * @param {Version | undefined} seen
 */
export const write = (key, value, seen) =>
  call("write", {
    key: btoa(key),
    value: btoa(value ?? ""),
    delete: value === undefined,
    revision: exists(seen) ? seen?.revision : "0",
  });
