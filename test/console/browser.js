// Drives Chromium. CHROMIUM names the program if it is not on PATH. SHOTS names a directory for screenshots.

import axe from "axe-core";
import assert from "node:assert/strict";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { createServer } from "node:net";
import { delimiter, join } from "node:path";
import { after } from "node:test";
import { chromium } from "playwright-core";
import { eventually, patienceMs } from "./members.js";

const executablePath =
  process.env.CHROMIUM ??
  process.env.PATH.split(delimiter)
    .map((dir) => join(dir, "chromium"))
    .find(existsSync);
assert.ok(executablePath, "chromium is not on PATH: install it, or set CHROMIUM");
const browser = await chromium.launch({
  executablePath,
  args: ["--disable-gpu", "--disable-quic", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*, EXCLUDE localhost"],
});
after(() => browser.close());

// With client certificates, Playwright makes the connections itself, so the resolver rules above don't
// apply. Chromium's own requests, such as those for autofill, are sent to this proxy, which drops them.
const droppingProxy = createServer((socket) => socket.destroy());
await once(droppingProxy.listen(0, "127.0.0.1"), "listening");
droppingProxy.unref();

const desktop = { width: 1280, height: 800 };
const phone = { width: 360, height: 740 };

/** Opens a member's console. The test fails if a script throws an error or violates the Content-Security-Policy. */
export async function open(t, { url }, hash = "", options = {}) {
  const proxy = options.clientCertificates && {
    server: `127.0.0.1:${droppingProxy.address().port}`,
    bypass: new URL(url).hostname,
  };
  const page = await browser.newPage({ viewport: desktop, proxy, ...options });
  const problems = [];
  page.setDefaultTimeout(patienceMs);
  page.on("pageerror", (error) => problems.push(error.stack));
  page.on("console", (message) => /Content.Security.Policy/.test(message.text()) && problems.push(message.text()));
  t.after(async () => {
    await page.close();
    assert.deepEqual(problems, []);
  });
  await page.goto(`${url}/console${hash}`);
  return page;
}

export const button = (page, name) => page.getByRole("button", { name, exact: true });
export const valueField = (page) => page.getByRole("textbox", { name: "Value" });

/** Clicks buttons in turn. Of several with one name it takes the last, which is in the topmost dialog. */
export async function click(page, ...names) {
  for (const name of names) await button(page, name).last().click();
}

/** Waits until an element with the text is visible. */
export const see = (page, selector, text) => page.locator(selector, { hasText: text }).first().waitFor();

/** Waits until the list of keys has exactly these entries. */
export const seeEntries = (page, names) =>
  eventually(async () => assert.deepEqual(await page.locator("#entries a").allTextContents(), names));

/** Waits until all dialogs are closed. */
export const closed = (page) => page.locator("dialog").first().waitFor({ state: "detached" });

export async function screenshot(page, name) {
  if (process.env.SHOTS)
    await page.screenshot({ path: join(process.env.SHOTS, `${name}.png`), fullPage: true, caret: "initial" });
}

/** Checks labels, contrast and width, on a phone in dark mode and on a desktop in light mode. */
export async function checkLook(page, name) {
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe.source);
  for (const [suffix, viewport, colorScheme] of [
    ["-phone", phone, "dark"],
    ["", desktop, "light"],
  ]) {
    await page.setViewportSize(viewport);
    await page.emulateMedia({ colorScheme });
    await page.locator(`#theme[aria-pressed=${colorScheme === "dark"}]`).waitFor();
    await screenshot(page, name + suffix);
    await eventually(async () => {
      const { violations } = await page.evaluate(() => axe.run({ resultTypes: ["violations"], preload: false }));
      assert.deepEqual(
        violations.map((v) => `${v.help}: ${v.nodes[0].html}`),
        [],
      );
    });
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), viewport.width);
  }
}
