// Converts between bytes and text without losing a byte.

/** @typedef {string} Bytes A string with one character from 0 to 255 for each byte, as atob returns it. */

/** @param {Bytes} bytes */
export function toArray(bytes) {
  const array = new Uint8Array(bytes.length);
  for (let i = 0; i < bytes.length; i++) array[i] = bytes.charCodeAt(i);
  return array;
}

/**
 * @param {Uint8Array} array
 * @returns {Bytes}
 */
export function fromArray(array) {
  const maxArguments = 8192;
  let bytes = "";
  for (let i = 0; i < array.length; i += maxArguments)
    bytes += String.fromCharCode(...array.subarray(i, i + maxArguments));
  return bytes;
}

/**
 * Returns a byte as two hexadecimal digits.
 * @param {Bytes} byte
 */
export const hex = (byte) => byte.charCodeAt(0).toString(16).padStart(2, "0");

const encoder = new TextEncoder();

/**
 * Returns text in UTF-8.
 * @param {string} text
 * @returns {Bytes}
 */
export const encode = (text) => fromArray(encoder.encode(text));

/** Matches a valid UTF-8 sequence of several bytes (RFC 3629, section 4), or else one byte above 127. */
const nonASCII =
  /(?:[\xc2-\xdf]|\xe0[\xa0-\xbf]|[\xe1-\xec\xee\xef][\x80-\xbf]|\xed[\x80-\x9f]|(?:\xf0[\x90-\xbf]|[\xf1-\xf3][\x80-\xbf]|\xf4[\x80-\x8f])[\x80-\xbf])?[\x80-\xbf]|[\xc0-\xff]/g;

/** An invalid byte b is decoded as the lone surrogate invalidBase + b, which valid UTF-8 never yields. */
const invalidBase = 0xdc00;

/**
 * Decodes UTF-8. It keeps a byte order mark and invalid bytes.
 * @param {Bytes} bytes
 */
export function decode(bytes) {
  return bytes.replace(nonASCII, (sequence) => {
    if (sequence.length === 1) return String.fromCharCode(invalidBase + sequence.charCodeAt(0));
    let point = sequence.charCodeAt(0) & (0x7f >> sequence.length);
    for (let i = 1; i < sequence.length; i++) point = (point << 6) | (sequence.charCodeAt(i) & 0x3f);
    return String.fromCodePoint(point);
  });
}

/**
 * Matches invalid bytes, and characters that are invisible or reorder text. It leaves out tabs,
 * line feeds, and the joiners that emoji and some scripts need.
 */
export const unprintable = /((?![\t\n\u200c\u200d])[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}])/gu;

/** @type {Record<string, string>} */
const shortEscapes = { "\\": "\\\\", "\n": "\\n", "\r": "\\r", "\t": "\\t" };
const shortCharacters = Object.fromEntries(Object.entries(shortEscapes).map(([char, escape]) => [escape, char]));

/**
 * Returns the escape sequence for one character of decoded text.
 * @param {string} char
 */
export function escapeChar(char) {
  const point = char.codePointAt(0) ?? 0;
  if (point < 0x80) return shortEscapes[char] ?? `\\x${hex(char)}`;
  if (point >> 8 === invalidBase >> 8) return `\\x${(point - invalidBase).toString(16)}`;
  return `\\u{${point.toString(16)}}`;
}

/**
 * Returns a value as printable lines, which parseEscaped turns into the same bytes.
 * @param {Bytes} value
 */
export const escapeValue = (value) => decode(value).replaceAll("\\", "\\\\").replace(unprintable, escapeChar);

/**
 * Works like escapeValue, but returns one line, and also escapes spaces that are easy to miss.
 * @param {Bytes} key
 */
export const escapeKey = (key) => escapeValue(key).replace(/^ | $|[^\S ]|[\u200c\u200d]/g, escapeChar);

/**
 * Returns the bytes of text with escape sequences. It throws an error for an invalid sequence.
 * @param {string} text
 * @returns {Bytes}
 */
export function parseEscaped(text) {
  return encode(text).replace(/\\(?:x([\da-fA-F]{2})|u\{([\da-fA-F]{1,6})\}|[!-~]?)/g, (escape, byte, digits) => {
    if (byte) return String.fromCharCode(parseInt(byte, 16));
    const point = parseInt(digits, 16);
    if (point < 0xd800 || (point > 0xdfff && point <= 0x10ffff)) return encode(String.fromCodePoint(point));
    if (escape in shortCharacters) return shortCharacters[escape];
    throw new Error(`${escape} is not an escape sequence. Write \\\\ for a backslash, or \\xff for a byte.`);
  });
}

/** The notation that can represent every value. */
export const escaped = { name: "Escaped", format: escapeValue, parse: parseEscaped };

/**
 * The ways to edit a value in a text field, simplest first. Text fields turn every line ending into
 * a line feed. The function format returns undefined if the notation can't represent the value.
 * @type {{name: string, format(value: Bytes): string | undefined, parse(text: string): Bytes}[]}
 */
export const notations = [
  { name: "Text", format: plainText, parse: encode },
  {
    name: "Text with CRLF",
    format: (value) => (/(?<!\r)\n/.test(value) ? undefined : plainText(value.replaceAll("\r\n", "\n"))),
    parse: (text) => encode(text).replaceAll("\n", "\r\n"),
  },
  escaped,
];

/**
 * Returns a value as text, or undefined if a part of it is unprintable.
 * @param {Bytes} value
 */
export function plainText(value) {
  const text = decode(value);
  return text.search(unprintable) < 0 ? text : undefined;
}

/**
 * Returns lines with an offset, 16 bytes in hexadecimal, and the same bytes in ASCII.
 * @param {Bytes} bytes
 */
export function hexDump(bytes) {
  return bytes.replace(/.{1,16}/gs, (line, offset) => {
    const digits = Array.from(line, hex).join(" ").padEnd(47);
    return `${offset.toString(16).padStart(6, "0")}  ${digits}  ${line.replace(/[^ -~]/g, ".")}\n`;
  });
}
