import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { test } from "node:test";
import { button, checkLook, click, closed, open, see, seeEntries, valueField } from "./browser.js";
import { base64, freeAddress, newMembers, newToken, single, tempDir } from "./members.js";

/** Enables authentication. The user ann may write team/a/ and read docs/. */
async function addUsers(m) {
  for (const key of ["team/a/x", "team/b/x", "docs/x", "secret/x"]) await m.put(key, "old");
  for (const name of ["root", "ann"]) {
    await m.etcd("auth/user/add", { name, password: "secret" });
    await m.etcd("auth/role/add", { name });
    await m.etcd("auth/user/grant", { user: name, role: name });
  }
  for (const [permType, folder] of Object.entries({ READWRITE: "team/a", READ: "docs" })) {
    await m.etcd("auth/role/grant", {
      name: "ann",
      perm: { permType, key: base64(`${folder}/`), range_end: base64(`${folder}0`) },
    });
  }
  await m.etcd("auth/enable");
  m.hasUsers = true;
}

async function signIn(page, name, password = "secret") {
  await page.getByLabel("User").fill(name);
  await page.getByLabel("Password").fill(password);
  await page.keyboard.press("Enter");
}

/** Creates a self-signed certificate. */
function certificate(name) {
  const [certPath, keyPath] = [join(tempDir, `${name}.pem`), join(tempDir, `${name}.key`)];
  const args = `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=${name}`.split(" ");
  execFileSync("openssl", [...args, "-out", certPath, "-keyout", keyPath], { stdio: "pipe" });
  return { certPath, keyPath };
}

for (const tokens of ["simple", `jwt,sign-method=HS256,priv-key=${certificate("jwt").keyPath}`]) {
  test(`users with ${tokens.split(",")[0]} tokens`, async (t) => {
    const m = await single(t, `--auth-token=${tokens}`);
    await addUsers(m);
    const page = await open(t, m, "#/keys");

    await t.test("see only the keys that they may read", async () => {
      await click(page, "Sign in");
      await signIn(page, "ann", "wrong");
      await see(page, "dialog", "invalid user ID or password");
      if (tokens === "simple") await checkLook(page, "sign-in");
      await signIn(page, "ann");
      await seeEntries(page, ["docs/", "team/"]);
      await page.getByRole("link", { name: "team/" }).click();
      await seeEntries(page, ["a/"]);
      await page.goto(`${m.url}/console#/keys?key=secret/x`);
      await see(page, "#key-pane", "Permission denied");
      await see(page, "#count", "You may not read keys with this prefix");
      await page.fill("#search", "docs/y");
      await see(page, "#count", "No key has this prefix");
      await page.goto(`${m.url}/console#/locks`);
      await see(page, "#locks", /Permission denied.*role root/);
    });

    await t.test("are offered no edits of read-only keys", async () => {
      await page.goto(`${m.url}/console#/keys?key=docs/x`);
      await page.reload();
      await see(page, "#key-pane", "Read-only");
      for (const name of ["Edit", "Delete", "New key"]) assert.equal(await button(page, name).count(), 0);
      if (tokens === "simple") await checkLook(page, "read-only");
    });

    await t.test("keep their edit when the token becomes invalid", async () => {
      await page.goto(`${m.url}/console#/keys?key=team/a/x`);
      await click(page, "Edit");
      await valueField(page).fill("new");
      await m.etcd("auth/user/changepw", { name: "ann", password: "secret" });
      await click(page, "Review", "Save");
      await see(page, "dialog", "session has expired");
      await signIn(page, "ann");
      await closed(page);
      assert.equal((await m.get("team/a/x")).value.toString(), "new");
    });

    await t.test("leave nothing behind when they sign out", async () => {
      await click(page, "Sign out");
      await see(page, "#no-access", "Sign in to see keys");
      assert.doesNotMatch(await page.content(), /team\//);
      assert.equal(await page.evaluate(() => sessionStorage.length), 0);
    });

    await t.test("are checked by the member, not only by the page", async () => {
      const ann = await m.signIn("ann");
      const status = async (name, key, headers) =>
        (await m.post(`/console/api/${name}`, { key: base64(key) }, headers)).status;
      for (const name of ["session", "list", "get", "history", "lease", "write"]) {
        assert.equal(await status(name, "docs/x"), 401, name);
        assert.equal(await status(name, "docs/x", { Authorization: "invalid" }), 401, name);
        assert.equal(await status(name, "team/a/y", { ...ann, "Sec-Fetch-Site": "cross-site" }), 403, name);
        assert.equal(await status(name, "team/a/y", ann), 200, name);
      }
      for (const name of ["get", "history", "write"]) assert.equal(await status(name, "secret/x", ann), 403, name);
      assert.equal(await status("write", "docs/y", ann), 403);
    });
  });
}

test("a client certificate stands for its user", async (t) => {
  const [server, ann] = [certificate("server"), certificate("ann")];
  const [m] = await newMembers(t, 1);
  const url = `https://${await freeAddress()}`;
  await m.start(
    `--listen=${url},${m.url}`,
    `--tls-cert=${server.certPath}`,
    `--tls-key=${server.keyPath}`,
    `--tls-ca=${ann.certPath}`,
    "--tls-client-auth",
  );
  await m.ready();
  await addUsers(m);
  const page = await open(t, { url }, "#/keys?prefix=&key=team/a/x", {
    ignoreHTTPSErrors: true,
    clientCertificates: [{ origin: url, ...ann }],
  });
  await see(page, "#account", "ann (certificate)");
  await seeEntries(page, ["docs/", "team/"]);
  await click(page, "Delete", "Delete");
  await seeEntries(page, ["docs/"]);
  await click(page, "Switch user");
  await signIn(page, "root");
  await seeEntries(page, ["docs/", "secret/", "team/"]);
});

test("with a token, even the cluster view needs a user", async (t) => {
  const [m] = await newMembers(t, 1);
  const url = `https://${await freeAddress()}`;
  await m.start(`--listen=${url},${m.url}`, `--token=${newToken()}`);
  await m.ready();
  await addUsers(m);
  const page = await open(t, { url }, "", { ignoreHTTPSErrors: true });
  await see(page, "#summary", "Sign in to see the cluster");
  await page.locator("#summary").getByRole("button").click();
  await signIn(page, "ann");
  await see(page, "#summary", `plain text at ${m.client}, keys need a password`);
  await see(page, "#summary", "mutual TLS");
  await checkLook(page, "token");
});

test("without the JSON API, the console shows the cluster but no keys", async (t) => {
  const page = await open(t, await single(t, "--enable-grpc-gateway=false"), "#/keys");
  await see(page, "#no-access", "key browser is off");
  await see(page, "#health", /Healthy|Available/);
});

test("only root sees load and space", async (t) => {
  const m = await single(t);
  await addUsers(m);
  const page = await open(t, m);
  const [refusal] = await Promise.all([page.waitForResponse(/v1\/top/), page.goto(`${m.url}/console#/load`)]);
  assert.match(await refusal.headerValue("WWW-Authenticate"), /^Bearer/, "the browser would open its own dialog");
  await see(page, "#load", "needs the role root");
  await click(page, "Sign in");
  await signIn(page, "ann");
  await closed(page);
  await page.goto(`${m.url}/console#/space`);
  await see(page, "#space", "needs the role root");
  await Promise.all([page.waitForEvent("load"), click(page, "Sign out")]);
  await click(page, "Sign in");
  await signIn(page, "root");
  await see(page, "#space", "secret/");
  await page.goto(`${m.url}/console#/load`);
  await see(page, "#charts", "Write latency");
});
