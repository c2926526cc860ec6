import assert from "node:assert/strict";
import { test } from "node:test";
import { encode, escapeKey, notations, parseEscaped } from "../../server/internal/clientport/console/page/bytes.js";
import { indentJSON } from "../../server/internal/clientport/console/page/format.js";

test("every notation returns the same bytes from a text field", () => {
  const pieces = [
    "",
    ..."\0\r\n\t \\xn\x80\x8f\x90\xa0\xbf\xc0\xc2\xe0\xed\xf0\xf4\xff",
    "\x80\x80",
    "x41",
    ...Array.from("é😀\ufeff\u202e\ufffd\u{e0041}", encode),
  ];
  const throughField = (text) => text.toWellFormed().replace(/\r\n?/g, "\n");
  for (const bytes of pieces.flatMap((a) => pieces.flatMap((b) => pieces.map((c) => a + b + c)))) {
    assert.equal(parseEscaped(throughField(escapeKey(bytes)).replaceAll("\n", "")), bytes);
    for (const { name, format, parse } of notations) {
      const text = format(bytes);
      if (text !== undefined || name === "Escaped") assert.equal(parse(throughField(text)), bytes);
    }
  }
});

test("invalid escape sequences are refused", () => {
  for (const text of ["\\", "\\q", "\\x4", "\\u{d800}", "\\u{110000}", "\\é"])
    assert.throws(() => parseEscaped(text), /not an escape/);
});

test("indenting JSON keeps numbers and strings", () => {
  assert.equal(
    indentJSON('{"a, \\"{" : 9223372036854775807,"b":[]}'),
    '{\n  "a, \\"{": 9223372036854775807,\n  "b": []\n}',
  );
});
