// Formats numbers and messages for people.

export const clock = new Intl.DateTimeFormat(undefined, { timeStyle: "medium", hourCycle: "h23" });

/** @param {number} n */
export const number = (n) => n.toLocaleString("en-US");

/**
 * Returns a number with its noun, such as "2 keys".
 * @param {number} n
 * @param {string} one
 */
export const count = (n, one, many = `${one}s`) => `${number(n)} ${n === 1 ? one : many}`;

/**
 * Returns a lease ID as etcdctl prints it.
 * @param {string} id In decimal.
 */
export const leaseID = (id) =>
  BigInt(id)
    .toString(16)
    .padStart(16, "0")
    .replace(/^(0+)-/, "-$1");

/** @param {number} bytes */
export function size(bytes) {
  if (bytes < 1024) return `${bytes} B`;
  const power = Math.floor(Math.log2(bytes) / 10);
  const n = bytes / 1024 ** power;
  return `${n.toFixed(n < 10 ? 1 : 0)} ${"KMGTPE"[power - 1]}iB`;
}

/** @param {number} seconds */
export function duration(seconds) {
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 2 * 3600) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 2 * 86400) return `${Math.floor(seconds / 3600)} h`;
  return `${Math.floor(seconds / 86400)} days`;
}

/**
 * Returns a number with two significant digits, or with all digits before the point.
 * @param {number} n
 */
export const rate = (n) => number(n < 10 ? Number(n.toPrecision(2)) : Math.round(n));

/** @param {number} seconds */
export const shortTime = (seconds) => (seconds < 1 ? `${rate(seconds * 1000)} ms` : `${rate(seconds)} s`);

/**
 * Returns the message of an error as a sentence.
 * @param {unknown} error
 */
export function sentence(error) {
  const text = (error instanceof Error ? error.message : String(error)).replace(/^((etcdserver|muster|mvcc): )+/, "");
  return text.charAt(0).toUpperCase() + text.slice(1).replace(/\.?\s*$/, ".");
}

/**
 * Indents valid JSON. It changes only white space, because parsing would round large numbers.
 * @param {string} json
 */
export function indentJSON(json) {
  const maxDepth = 40;
  let depth = 0;
  /** @param {number} step */
  const newline = (step) => "\n" + "  ".repeat(Math.min((depth += step), maxDepth));
  return json.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|\{\}|\[\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") return token + newline(1);
    if (token === "}" || token === "]") return newline(-1) + token;
    if (token === ",") return token + newline(0);
    return token === ":" ? ": " : token.trim();
  });
}
