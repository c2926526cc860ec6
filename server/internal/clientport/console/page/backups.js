// Describes the state of the backups in one line.

import { duration } from "./format.js";

/**
 * @typedef {object} Backups Status in package backups.
 * @property {boolean} on
 * @property {{text: string}[] | null} problems
 * @property {{time: string}} [last_full]
 * @property {{time: string}} [shipped]
 */

/**
 * @param {Backups} backups
 * @param {number} now In milliseconds since 1970.
 */
export function backupLine({ on, problems, last_full, shipped }, now) {
  if (problems?.length) return problems[0].text + (problems.length > 1 ? ` (and ${problems.length - 1} more)` : "");
  if (!on) return "off";
  if (!last_full) return "on; no backup has been verified yet";
  /** @param {number} ms */
  const age = (ms) => duration(Math.max(0, Math.floor((now - ms) / 1000)));
  const full = Date.parse(last_full.time);
  const newest = shipped ? Math.max(full, Date.parse(shipped.time)) : full;
  return `the last verified backup is ${age(full)} old; the newest restore point is ${age(newest)} old`;
}
