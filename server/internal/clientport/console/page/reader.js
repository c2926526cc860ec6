// Reads for the views that don't refresh by themselves.

import { isUnavailable } from "./api.js";

const retryMs = 2000;

/**
 * Returns a function that calls load, and passes its result or error to show. A later call cancels the earlier one.
 *
 * While the member is unavailable or the result is stale, the function repeats load whenever view is visible. It then
 * calls show only if that state has changed, so that the user can go on reading.
 * @param {HTMLElement} view
 */
export function newReader(view) {
  let request = new AbortController();
  /**
   * @template {object} T
   * @param {(signal: AbortSignal) => Promise<T & {stale?: boolean}>} load
   * @param {(result: T | undefined, error?: unknown) => void} show
   */
  async function read(load, show) {
    request.abort();
    const { signal } = (request = new AbortController());
    let shown;
    while (!signal.aborted) {
      let result, error;
      try {
        result = await load(signal);
      } catch (e) {
        error = e;
      }
      if (signal.aborted) return;
      const outage = isUnavailable(error) ? `${error}` : result?.stale ? "stale" : "";
      if (outage !== shown) show(result, error);
      if (!outage) return;
      shown = outage;
      do await new Promise((resolve) => setTimeout(resolve, retryMs));
      while (!signal.aborted && (view.hidden || document.hidden));
    }
  }
  return Object.assign(read, { cancel: () => request.abort() });
}
