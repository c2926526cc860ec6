import assert from "node:assert/strict";
import { test } from "node:test";
import { checkLook, open, see } from "./browser.js";
import { base64, single } from "./members.js";

test("the views of leases and locks", async (t) => {
  const m = await single(t);
  const [holder, waiter, name] = ["9223372036854775807", "-5", "<b>&+%\x1b"];
  for (const ID of [holder, waiter]) await m.etcd("lease/grant", { ID, TTL: 3600 });
  await m.etcd("election/campaign", { name: base64(name), lease: holder, value: base64("<i>first") });
  const second = m.etcd("election/campaign", { name: base64(name), lease: waiter, value: base64("second") });
  const page = await open(t, m, "#/locks");
  const follow = (name) => page.getByRole("link", { name, exact: true }).first().click();

  await t.test("an election links to its leases and keys, and back", async () => {
    await see(page, "#locks tr", "Held by lease 7fffffffffffffffValue <i>first");
    await follow("<b>&+%\\x1b");
    await see(page, "#locks tr", /Waiter 1.*second.*3,600 s3,\d+ s/);
    await checkLook(page, "lock");
    await follow("<b>&+%\\x1b/-5");
    await see(page, "#key-pane", "second");
    await follow("-000000000000005");
    await follow("<b>&+%\\x1b");
    await see(page, "#locks tr", /Holder.*first/);
    await m.etcd("lease/revoke", { ID: holder });
    await second;
    await see(page, "#locks tr", /Holder.*second/);
  });

  await t.test("a lease is found by its ID, and shows its keys in pages", async () => {
    await Promise.all(Array.from({ length: 50 }, (_, i) => m.put(`key${i + 10}`, "", waiter)));
    await follow("Leases");
    await see(page, "#leases td", /^51$/);
    for (const [id, text] of [
      ["xyz", "16 hexadecimal digits"],
      [holder, "7fffffffffffffffThere is no such lease"],
      ["-5", "1–50 of 51"],
    ]) {
      await page.getByLabel("Lease ID").fill(id);
      await page.keyboard.press("Enter");
      await see(page, "#leases", text);
    }
    await follow("Next page");
    await see(page, "#leases", "51–51 of 51");
    assert.deepEqual(await page.locator("#leases tbody tr").allTextContents(), ["key59"]);
  });
});
