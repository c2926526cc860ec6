import assert from "node:assert/strict";
import { test } from "node:test";
import { checkLook, click, open, see } from "./browser.js";
import { base64, eventually, single } from "./members.js";

const oddKey = Buffer.from("<b>&+%/\x1b\xff/key", "latin1");
const follow = (page, name) => page.getByRole("link", { name, exact: true }).first().click();

test("the views of load and space", async (t) => {
  const m = await single(t);
  const page = await open(t, m, "#/space", { hasTouch: true });
  const watch = await m.post("/v3/watch", { create_request: { key: base64("<i>watched") } });

  await t.test("space opens one level at a time, down to a key", async () => {
    await see(page, "#space", "There are no keys");
    for (const key of [oddKey, oddKey, "long".repeat(200)]) await m.put(key, "x".repeat(1000));
    assert.ok((await m.post("/v1/quotas?prefix=long&keys=1")).ok);
    await eventually(async () => assert.ok(!(await (await fetch(`${m.url}/v1/quotas`)).json()).quotas[0].counting));
    assert.ok(!(await m.post("/v3/kv/put", { key: base64("long/refused") })).ok); // a spike for the load view
    await click(page, "Measure again");
    await see(page, "#space .badge.bad", "100 % used");
    await see(page, "#space tr", "<b>&+%/");
    await checkLook(page, "space");
    await follow(page, "<b>&+%/");
    await see(page, "#space tr", "\\x1b\\xff/");
    const widths = await page.locator("#space .bar span").evaluateAll((all) => all.map((part) => part.style.width));
    assert.deepEqual(widths, ["50%", "50%"]);
    await follow(page, "\\x1b\\xff/");
    await follow(page, "key");
    await see(page, "#key-pane", "xxxx");
  });

  await t.test("load names a new writer, and draws its requests", async () => {
    await follow(page, "Load");
    await eventually(async () => {
      await m.put(oddKey, "x");
      await m.put("new/key", "x");
      assert.match(await page.locator("#heaviest").textContent(), /new\/ by 127\.0\.0\.1/);
      assert.ok(await page.locator(".chart", { hasText: "Write latency" }).locator("path.series-1").getAttribute("d"));
    });
  });

  await t.test("a tap near a past spike shows who caused it, also after a reload", async () => {
    const plot = page.getByRole("slider", { name: "Errors per second" });
    await page.locator(".chart:not(.idle)", { has: plot }).waitFor();
    await plot.tap({ position: { x: (await plot.boundingBox()).width - 18, y: 40 } });
    await page.waitForURL(/at=.*sort=refusals/);
    await page.reload();
    await see(page, "#moment", /Most refusals at [\d:]+ 127\.0\.0\.1/);
    await see(page, "#heaviest .cause", /quota/);
    await see(page, "#health .warn", /Quota full|Disk nearly full/);
    await click(page, "Back to now");
    await see(page, "#heaviest-title", "now");
  });

  await t.test("the keyboard selects a moment, and one that is too old gives way to the present", async () => {
    const plot = page.getByRole("slider", { name: "Calls per second" });
    await plot.press("ArrowLeft");
    assert.match(await plot.getAttribute("aria-valuetext"), /^[\d:]+, Calls \d/);
    await page.keyboard.press("Enter");
    await see(page, "#heaviest-title", " at ");
    await page.keyboard.press("Escape");
    await see(page, "#heaviest-title", "now");
    await page.goto(`${m.url}/console#/load?at=2020-01-01T00:00:00Z`);
    await see(page, "#toast p", "not in the last five minutes");
    await page.waitForURL(/#\/load$/);
  });

  await t.test("watches shows what a client watches", async () => {
    await follow(page, "Watches");
    await follow(page, "127.0.0.1");
    await see(page, "#watches", "Only host 127.0.0.1");
    await see(page, "#watches tr", "<i>watched");
    await watch.body.cancel();
    await follow(page, "Load");
  });

  await t.test("load names missing members, and opens a prefix", async () => {
    // The page gets a fixed report from now on, because a member forgets its requests within seconds.
    const json = await eventually(async () => {
      await m.put(oddKey, "x");
      const report = await (await fetch(`${m.url}/v1/top?history=1&prefix=<b>`)).json();
      assert.ok(report.keys.length);
      return report;
    });
    json.members.push({ name: "n2", err: "did not respond" });
    await page.route(/v1\/top/, (route) => route.fulfill({ json }));
    await page.getByLabel("Sort by").selectOption("Bytes");
    await see(page, "#load", "Not counted: n2 did not respond");
    await see(page, "#heaviest", "<b>&+%/\\x1b\\xff/key");
    await checkLook(page, "load");
    await Promise.all([page.waitForRequest(/sort=bytes&prefix=%3cb%3e%26%2b%25\/$/), follow(page, "<b>&+%/")]);
  });

  await t.test("load shows no old figures while the member is down", async () => {
    await m.kill();
    await page.unrouteAll();
    await follow(page, "Load");
    await see(page, "#load", "The member does not respond");
    assert.ok(await page.locator("#charts").isHidden());
  });
});
