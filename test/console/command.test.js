import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { test } from "node:test";
import { checkLook, click, open, screenshot, see } from "./browser.js";
import { eventually, freeAddress, newMembers, newToken, program } from "./members.js";

test("muster console opens a cluster that has a cluster token and no users", async (t) => {
  const [m] = await newMembers(t, 1);
  const [url, token] = [`https://${await freeAddress()}`, newToken()];
  await m.start(`--listen=${url},${m.url}`, `--token=${token}`);
  await m.ready();
  await m.put("a", "the value");
  const page = await eventually(() => open(t, { url }, "", { ignoreHTTPSErrors: true }));
  await see(page, "pre", "muster console");
  await screenshot(page, "refused");

  const command = spawn(program, ["console", `--endpoint=${url}`, "-o", "json"], { env: { MUSTER_TOKEN: token } });
  t.after(() => command.kill());
  let out = "";
  command.stdout.on("data", (data) => (out += data));
  const link = await eventually(() => JSON.parse(out).url);
  await page.goto(`${link}#/keys?key=a`);
  await see(page, "#key-pane", "the value");
  await page.reload();
  await see(page, "#key-pane", "the value");
  for (const used of [link, page.url()]) assert.equal((await fetch(used)).status, 410);

  await click(page, "Edit", "Review");
  command.kill("SIGINT");
  assert.deepEqual(await once(command, "exit"), [0, null]);
  await click(page, "Save");
  await see(page, "dialog", /session has ended.*run muster console again/);
  await click(page, "Cancel");
  await see(page, "h1", "The session has ended");
  assert.ok(await page.locator("#key-pane").isHidden());
  await checkLook(page, "session-ended");
});
