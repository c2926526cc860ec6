import assert from "node:assert/strict";
import { test } from "node:test";
import { checkLook, click, open, screenshot, see, seeEntries, valueField } from "./browser.js";
import { eventually, newMembers } from "./members.js";

const allUp = /Healthy|Available/; // "Available" if the machine is short of disk space

test("a cluster of three", async (t) => {
  const members = await newMembers(t, 3);
  const [n1, n2, n3] = members;
  await n1.start();
  const page = await open(t, n1);
  const row = (m) => `#members tr:has(th:has-text("${m.client}"))`;

  await t.test("shows what it waits for while it forms", async () => {
    await see(page, "#health", "Forming");
    await see(page, "#reasons", "seed_unreachable");
    await screenshot(page, "forming");
    await page.click("#to-keys");
    await see(page, "#no-access", "in no cluster yet");
    await Promise.all([n2.start(), n3.start()]);
    await see(page, "#count", "no keys");
    await page.click("#to-cluster");
  });

  await t.test("shows release, zone, lag and disk of every member", async () => {
    await see(page, "#health", allUp);
    for (const m of members) {
      const { id, zone } = (await m.status()).self;
      await see(page, row(m), new RegExp(`${id}release \\d.*${zone}0 entries.*iB free of`));
    }
    await see(page, "#events", "leader changed");
    await checkLook(page, "cluster");
  });

  /** Sends a signal to a member, and returns after how many milliseconds the page shows the failure. */
  async function timeFailure(victim, signal) {
    await eventually(async () => {
      await n1.post("/v1/transfer?to=n2");
      assert.match(await page.textContent(row(n2)), /Leader/);
    });
    await see(page, "#health", allUp);
    const cells = await page.locator(row(victim)).elementHandle();
    const shown = page.waitForFunction((tr) => tr.textContent.includes("Unreachable") && Date.now(), cells, {
      polling: 20,
    });
    const start = Date.now();
    victim.process.kill(signal);
    const ms = (await (await shown).jsonValue()) - start;
    await screenshot(page, `${signal}-${victim.name}`);
    if (signal === "SIGSTOP") victim.process.kill("SIGCONT");
    else await victim.exited.then(() => victim.start());
    await victim.ready();
    return ms;
  }

  for (const signal of ["SIGKILL", "SIGSTOP"]) {
    for (const [who, victim] of Object.entries({ "a follower": n3, "the leader": n2, "the page's member": n1 })) {
      await t.test(`shows ${signal} of ${who} within two seconds`, async (t) => {
        for (let attempt = 0; attempt < 10; attempt++) {
          const ms = await timeFailure(victim, signal);
          t.diagnostic(`${ms} ms`);
          if (ms < 2000) return; // otherwise the machine may have been busy
        }
        assert.fail("too slow in every attempt");
      });
    }
  }

  await t.test("keeps polling at the same rate while a member hangs", async (t) => {
    n3.process.kill("SIGSTOP");
    t.after(() => n3.process.kill("SIGCONT"));
    await see(page, row(n3), "Unreachable");
    // Each response now takes a second. If the page waited for it, a second failure could take two to show.
    await page.evaluate(() => performance.clearResourceTimings());
    await eventually(async () => {
      const overlap = await page.evaluate(() =>
        performance
          .getEntriesByName(`${location.origin}/console/api/cluster`)
          .some((request, i, all) => i > 0 && request.requestStart < all[i - 1].responseStart),
      );
      assert.ok(overlap, "the requests do not overlap");
    });
  });

  await t.test("shows how far a stopped member is behind", async () => {
    // Only a leader that has reached n3 knows its lag. So start again if a busy machine causes an election.
    await eventually(async () => {
      if (n3.process.signalCode) await n3.start();
      assert.ok((await n1.post("/v1/transfer?to=n2")).ok);
      await n3.put("a", "first");
      await n3.kill();
      await n1.put("a", "last");
      await page.locator(`${row(n3)} [data-label=Lag]`, { hasText: /^[1-9]\d* entr/ }).waitFor({ timeout: 10_000 });
    });
    await see(page, "#reasons", "n3");
    await screenshot(page, "member-down");
  });

  await t.test("shows reasons and keys without a quorum", async () => {
    await n2.kill();
    await see(page, "#reasons", "no_quorum");
    await page.reload();
    await see(page, "#health", "No quorum");
    await see(page, "#events", /no quorum: n1 reaches.*n3 stopped responding.*n1 was restarted/);
    await checkLook(page, "no-quorum");
    await page.goto(`${n1.url}/console#/leases`);
    await see(page, "#leases", "may be out of date");
    await page.goto(`${n1.url}/console#/keys?key=a`);
    await see(page, "#key-pane", /may be out of date.*last/);
    await click(page, "Edit");
    await valueField(page).fill("new");
    await click(page, "Review", "Save");
    await see(page, "dialog", "Nothing was changed");
    await n1.kill();
    await click(page, "Review", "Save");
    await see(page, "dialog", "unknown whether the change was made");
    await click(page, "Cancel", "Discard");
  });

  await t.test("replaces the messages of an outage when it is over", async () => {
    await see(page, "#key-pane", "does not respond");
    await n1.start();
    await see(page, "#key-pane", "may be out of date");
    await see(page, "#list-notice", "may be out of date");
    const space = await open(t, n1, "#/space");
    await see(space, "#space", "not available");
    await n2.start();
    await see(space, "#space", "Measured at");
    await page.getByText("may be out of date").first().waitFor({ state: "detached" });
    await see(page, "#key-pane pre", "last");
    await seeEntries(page, ["a"]);
  });
});

test("two members and a witness", async (t) => {
  const [n1, n2, witness] = await newMembers(t, 3);
  await Promise.all([n1.start(), n2.start(), witness.start("--witness")]);
  const page = await open(t, n1);
  await see(page, "#health", allUp);
  await see(page, '#members tr:has(th:has-text("n3"))', /witness.*stores no data/);
  await n2.kill();
  await see(page, "#health", "Degraded");
  await see(page, "#reasons", "only 1 disk");
  await screenshot(page, "degraded");
});
