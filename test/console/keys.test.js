import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { button, checkLook, click, closed, open, screenshot, see, seeEntries, valueField } from "./browser.js";
import { base64, single } from "./members.js";

test("the key browser", async (t) => {
  const m = await single(t);
  const page = await open(t, m);
  const go = (query) => page.goto(`${m.url}/console#/keys?${query}`);
  const valueOf = async (key) => (await m.get(key))?.value.toString();
  async function openKey(key) {
    await go(`key=${key}`);
    await see(page, "#key-pane h2", key);
  }

  await t.test("keeps the lease and detects a concurrent change", async () => {
    const lease = "9223372036854775807";
    await m.etcd("lease/grant", { ID: lease, TTL: 3600 });
    for (const key of ["features/search", "locks/cron", "services/api/1", "motd", "version"])
      await m.put(`app/${key}`, "1");
    const config = (pool) => JSON.stringify({ database: { host: "db.example.org", pool }, debug: false }, null, 2);
    await m.put("app/config", config(10), lease);
    await openKey("app/config");
    await see(page, "#key-pane", /7fffffffffffffff\d+ min left of 60 min/);
    await click(page, "Edit");
    await valueField(page).fill(config(20));
    await m.put("app/config", config(15), lease);
    await click(page, "Review", "Save");
    await see(page, "dialog", "changed while you were editing");
    assert.equal(await valueOf("app/config"), config(15));
    await checkLook(page, "conflict");
    await click(page, "Review");
    await see(page, "del", '"pool": 15');
    await screenshot(page, "confirm");
    await click(page, "Save");
    await see(page, "#key-pane pre", '"pool": 20');
    assert.equal((await m.get("app/config")).lease, lease);
    await checkLook(page, "keys");
  });

  await t.test("works with the keyboard alone", async () => {
    const press = async (...keys) => {
      for (const key of keys) await page.keyboard.press(key);
    };
    await press("/", "a", "p");
    await seeEntries(page, ["app/"]);
    await press("ArrowDown", "Enter");
    await see(page, "a:focus", "config");
    await checkLook(page, "list");
    await press("End", "ArrowUp", "ArrowUp", "Enter");
    await see(page, "#key-pane h2", "app/motd");
    await press("Tab", "Enter", "2", "Escape");
    await see(page, "dialog", "Discard your changes?");
    await press("Escape", "Control+Enter", "Control+Enter");
    await closed(page);
    assert.equal(await valueOf("app/motd"), "21");
  });

  await t.test("creates, deletes and restores only after a confirmation", async () => {
    await click(page, "New key");
    const name = page.getByRole("textbox", { name: "Key" });
    await name.fill("app/version");
    await valueField(page).fill("hello");
    await click(page, "Review", "Create");
    await see(page, "dialog", "exists already");
    await name.fill("new");
    await click(page, "Review", "Cancel");
    assert.equal(await valueOf("new"), undefined);
    await click(page, "Review", "Create");
    await see(page, "#key-pane pre", "hello");
    await m.put("new", "changed");
    await click(page, "Delete", "Delete");
    await see(page, "dialog", "since you opened it");
    await click(page, "Cancel");
    await see(page, "#key-pane pre", "changed");
    await click(page, "Delete", "Delete");
    await see(page, "#key-pane", "was deleted at revision");
    assert.equal(await valueOf("new"), undefined);
    await page.getByRole("link", { name: "hello" }).click();
    await click(page, "Restore", "Review", "Create");
    await closed(page);
    assert.equal(await valueOf("new"), "hello");
  });

  await t.test("reads the selected key again when it is clicked", async () => {
    await openKey("app/version");
    await m.put("app/version", "newer");
    await page.click("#entries a[aria-current=true]");
    await see(page, "#key-pane pre", "newer");
    await see(page, "a:focus", "version");
  });

  await t.test("accepts the repeat of a write whose response was lost", async () => {
    async function loseResponse(...buttons) {
      const lose = (route) => route.fetch().then(() => route.abort());
      await page.route("**/api/write", lose, { times: 1 });
      await click(page, ...buttons);
      await see(page, "dialog", "unknown whether the change was made");
    }
    await click(page, "New key");
    await page.getByRole("textbox", { name: "Key" }).fill("lost");
    await valueField(page).fill("created");
    await loseResponse("Review", "Create");
    await click(page, "Review", "Create");
    await see(page, "#key-pane pre", "created");
    await click(page, "Edit");
    await valueField(page).fill("edited");
    await loseResponse("Review", "Save");
    await click(page, "Review", "Save");
    await closed(page);
    assert.equal((await m.get("lost")).version, "2");
    await see(page, "#key-pane pre", "edited");
    await loseResponse("Delete", "Delete");
    await click(page, "Delete");
    await closed(page);
    await see(page, "#toast p", "deleted already");
  });

  await t.test("stores backslashes as typed, or as escapes on request", async () => {
    for (const [before, buttons, after] of [
      ["", [], "\\xff\n"],
      ["", ["Read them as escapes"], "\xff\n"],
      ["\r\n", ["Read them as escapes"], "\xff\r\n"],
    ]) {
      await m.put("typed", before);
      await openKey("typed");
      await page.reload();
      await click(page, "Edit");
      await valueField(page).fill("\\xff\n");
      await see(page, "dialog", "Backslashes are stored as typed");
      await checkLook(page, "backslash");
      await click(page, ...buttons, "Review", "Save");
      await closed(page);
      assert.equal((await m.get("typed")).value.toString("latin1"), after);
    }
  });

  const html = "<img src=x onerror=alert(1)></pre><script>alert(1)</script>";
  for (const [name, value, shown] of [
    ["html", html, html],
    ["empty", "", "The value is empty."],
    ["crlf", "a\r\nb\r\n", "a\\r b\\r"],
    ["mixed", "\na\r\nb\rc\\n", "b\\rc"],
    ["bidi", "\ufeffa\u202eb\u00a0😀", "\\u{feff}a\\u{202e}b"],
    ["binary", Array.from({ length: 256 }, (_, i) => i), "\\xfe\\xff"],
    ["large-text", "0123456789".repeat(150_000), "The first 32 KiB"],
    ["random", randomBytes(40_000), "The first 32 KiB"],
  ]) {
    await t.test(`shows and edits a value exactly: ${name}`, async () => {
      await m.put(`odd/${name}`, value);
      await openKey(`odd/${name}`);
      await see(page, "#key-pane .card:first-of-type", shown);
      if (name === "binary") await screenshot(page, name);
      await click(page, "Edit");
      if (name === "large-text") await click(page, "Edit as text");
      await page.keyboard.type("!");
      await click(page, "Review", "Save");
      await closed(page);
      assert.ok((await m.get(`odd/${name}`)).value.equals(Buffer.concat([Buffer.from("!"), Buffer.from(value)])));
    });
  }

  await t.test("shows a value as JSON and in hexadecimal", async () => {
    await m.put("odd/json", '{"id":9223372036854775807}');
    await openKey("odd/json");
    await click(page, "JSON");
    await see(page, "pre", '"id": 9223372036854775807');
    await click(page, "Hex");
    await see(page, "pre", "000000 7b 22 69 64");
  });

  await t.test("loads and downloads files, and refuses one that is too large", async () => {
    await openKey("odd/empty");
    await click(page, "Edit");
    async function save(buffer, size) {
      await page.setInputFiles("[type=file]", { name: "value", mimeType: "text/plain", buffer });
      await see(page, "dialog", `The value has ${size}`);
      await click(page, "Review", "Save");
    }
    await save(Buffer.alloc(1_600_000, "a"), "1.5 MiB");
    await see(page, "dialog", "too large");
    const bytes = randomBytes(1_500_000);
    await save(bytes, "1.4 MiB");
    await see(page, "#key-pane dd", "1.4 MiB");
    const [download] = await Promise.all([page.waitForEvent("download"), click(page, "Download")]);
    assert.ok(readFileSync(await download.path()).equals(bytes));
  });

  await t.test("has links to binary keys that survive a reload", async () => {
    await m.put(Buffer.from("\xff/\0<b>&key=%41#+\n\xe2\x80\xae ", "latin1"), "found");
    await page.fill("#search", "\\xff/");
    await seeEntries(page, ["\\x00<b>&key=%41#+\\n\\u{202e}\\x20"]);
    await page.click("#entries a");
    await page.reload();
    await see(page, "#key-pane pre", "found");
  });

  await t.test("lists keys in pages", async () => {
    const names = Array.from({ length: 120 }, (_, i) => `${100 + i}/x`);
    await m.etcd("kv/txn", { success: names.map((name) => ({ request_put: { key: base64(`many/${name}`) } })) });
    await go("prefix=many/");
    await page.getByLabel("Flat list").check();
    await seeEntries(page, names.slice(0, 100));
    await click(page, "Show more");
    await seeEntries(page, names);
    assert.equal(await button(page, "Show more").count(), 0);
    await page.getByRole("link", { name: names.at(-1) }).click();
    await click(page, "Delete", "Delete");
    await seeEntries(page, names.slice(0, -1));
    assert.ok(await page.locator("#entries").evaluate((list) => list.scrollTop > 0));
  });

  await t.test("shows the history back to the compaction", async () => {
    const lost = await m.put("counter", "lost");
    await m.put("counter", "kept");
    const revision = await m.put("other", "");
    for (let i = 0; i < 22; i++) await m.put("counter", `${i}`);
    await m.etcd("kv/compaction", { revision });
    await go(`key=counter&revision=${lost}`);
    await see(page, "#key-pane", "has been compacted");
    await click(page, "Show older");
    await see(page, "#key-pane", `before revision ${revision} was compacted`);
    assert.equal(await page.locator(".history a").count(), 23);
    await page.getByRole("link", { name: "kept" }).click();
    await see(page, "#key-pane pre", "kept");
  });

  await t.test("compares any two versions", async () => {
    const revisions = [];
    for (const pool of [1, 2, "<b>\u202e"])
      revisions.push(await m.put("compared", JSON.stringify({ pool, tls: true })));
    await openKey("compared");
    await see(page, "#key-pane del", '"pool": 2');
    await see(page, "#key-pane ins", '"pool": "<b>\\u{202e}"');
    await page.getByLabel("Compare with").selectOption(`${revisions[0]}`);
    await see(page, "#key-pane del", '"pool": 1');
    await checkLook(page, "changes");
    await go(`key=compared&revision=${revisions[1]}`);
    await see(page, "#key-pane", `From revision ${revisions[0]} to revision ${revisions[1]}`);
  });

  await t.test("remembers dark mode", async () => {
    await click(page, "Dark mode");
    await page.goto(`${m.url}/console/#/keys?key=app/config`);
    await see(page, "#key-pane", "min left");
    assert.equal(await page.evaluate(() => getComputedStyle(document.body).colorScheme), "dark");
    await screenshot(page, "keys-dark");
  });
});
