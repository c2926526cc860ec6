import assert from "node:assert/strict";
import { mkdtempSync, renameSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { backupLine } from "../../server/internal/clientport/console/page/backups.js";
import { checkLook, open, screenshot, see } from "./browser.js";
import { newMembers, tempDir } from "./members.js";

test("the line about backups", () => {
  const line = (status) => backupLine({ on: true, problems: [], ...status }, Date.parse("2026-12-01T12:00:00Z"));
  const last_full = { time: "2026-12-01T12:30:00+01:00" };
  assert.equal(line({ on: false, problems: null, last_full }), "off");
  assert.equal(line({ on: false, problems: [{ text: "not applied" }] }), "not applied");
  assert.match(line({}), /no backup has been verified/);
  assert.match(line({ last_full }), /backup is 30 min old.*point is 30 min old/);
  assert.match(line({ last_full, shipped: { time: "2026-12-01T11:59:56.5Z" } }), /30 min old.*point is 3 s old/);
  assert.match(line({ last_full, shipped: { time: "2026-12-01T12:00:05Z" } }), /point is 0 s old/);
  assert.equal(line({ last_full, problems: [{ text: "a" }, { text: "b" }] }), "a (and 1 more)");
});

test("shows backups that are off, that work and that fail", async (t) => {
  const [member] = await newMembers(t, 1);
  await member.start();
  await member.ready();
  const page = await open(t, member);
  await see(page, "#summary", /Backups\s*off/);

  const dir = mkdtempSync(join(tempDir, "<b>backups"));
  await member.kill();
  await member.start(`--backup-to=${dir}`, "--backup-max-loss=1s");
  await see(page, "#summary", /last verified backup is \d+ s old; the newest restore point is \d s old/);
  await screenshot(page, "backups");

  renameSync(dir, `${dir}.gone`);
  await member.put("a", "b");
  await see(page, "#reasons", "backup_failing");
  await see(page, "#summary", dir);
  await checkLook(page, "backups-failing");
});
