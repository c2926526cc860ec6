// Runs members as processes. MUSTER names the program, which ./isolated builds by default.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

/** How long a test waits for something that must happen. The machine may be busy. */
export const patienceMs = 40_000;
export const tempDir = mkdtempSync(join(tmpdir(), "muster-console-"));

const children = [];
process.on("exit", () => {
  for (const child of children) child.kill("SIGKILL");
  rmSync(tempDir, { recursive: true, force: true, maxRetries: 5 });
});

export const program = process.env.MUSTER ?? assert.fail("use `npm test`, or `./isolated node --test FILE`");

/** Returns a token for a new cluster. */
export const newToken = () => execFileSync(program, ["token", "new"], { encoding: "utf8" }).trim();

/** Calls check until it does not throw, and returns its result. */
export async function eventually(check) {
  for (const deadline = Date.now() + patienceMs; ; await sleep(100)) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

/**
 * Returns a free address, for a member whose address is needed before its start or across a restart. On Linux it has a
 * loopback IP of its own, so that no other test takes the port.
 */
export async function freeAddress() {
  const host = process.platform === "linux" ? `127.0.${randomInt(2, 255)}.${randomInt(2, 255)}` : "127.0.0.1";
  const server = createServer().listen(0, host);
  await once(server, "listening");
  const { port } = server.address();
  await once(server.close(), "close");
  return `${host}:${port}`;
}

export const base64 = (data) => Buffer.from(data).toString("base64");

/** An address for which the kernel chooses the port. The member then logs its address. */
const anyPort = "127.0.0.1:0";

class Member {
  constructor(name, client, flags) {
    this.name = name;
    this.client = client;
    this.flags = [`--name=${name}`, `--data-dir=${mkdtempSync(join(tempDir, name))}`, `--listen=${client}`, ...flags];
  }

  get url() {
    return `http://${this.client}`;
  }

  async start(...flags) {
    this.process = spawn(program, ["serve", ...this.flags, ...flags], { stdio: ["ignore", "ignore", "pipe"] });
    children.push(this.process);
    this.exited = once(this.process, "exit");
    this.log = "";
    this.process.stderr.on("data", (data) => (this.log += data));
    if (this.client === anyPort)
      this.client = await eventually(() => this.log.match(/client_addr=(\S+)\s/)?.[1] ?? assert.fail(this.log));
    await eventually(() => this.status().catch(() => assert.fail(this.log)));
  }

  async kill() {
    this.process?.kill("SIGKILL");
    await this.exited;
  }

  async status() {
    return (await fetch(`${this.url}/v1/status`)).json();
  }

  ready() {
    return eventually(async () => assert.ok((await fetch(`${this.url}/readyz`)).ok, this.log));
  }

  post(path, request, headers) {
    return fetch(this.url + path, { method: "POST", body: JSON.stringify(request), headers });
  }

  /** Calls a method of etcd's JSON API, as root if there are users. */
  async etcd(method, request = {}) {
    const response = await this.post(`/v3/${method}`, request, this.hasUsers && (await this.signIn("root")));
    const body = await response.json();
    assert.ok(response.ok, `${method}: ${body.message}`);
    return body;
  }

  /** Returns the headers for a user's requests. */
  async signIn(name) {
    const response = await this.post("/v3/auth/authenticate", { name, password: "secret" });
    return { Authorization: (await response.json()).token };
  }

  async put(key, value, lease) {
    return (await this.etcd("kv/put", { key: base64(key), value: base64(value), lease })).header.revision;
  }

  async get(key) {
    const kv = (await this.etcd("kv/range", { key: base64(key) })).kvs?.[0];
    return kv && { ...kv, value: Buffer.from(kv.value ?? "", "base64") };
  }
}

/** Returns the members of a cluster, which are not started yet. They are killed when the test ends. */
export async function newMembers(t, count) {
  const peers = await Promise.all(Array.from({ length: count }, freeAddress));
  const members = [];
  for (const [i, peer] of peers.entries()) {
    const flags = [
      `--peer-listen=${peer}`,
      `--zone=zone-${"abc"[i]}`,
      "--bcrypt-cost=4",
      count > 1 ? `--seeds=${peers}` : "--single",
    ];
    members.push(new Member(`n${i + 1}`, await freeAddress(), flags));
  }
  t.after(() => Promise.all(members.map((m) => m.kill())));
  return members;
}

/** Returns a cluster of one member that is ready. The kernel chooses its ports, so it must not be restarted. */
export async function single(t, ...flags) {
  const member = new Member("n1", anyPort, [
    `--peer-listen=${anyPort}`,
    "--zone=zone-a",
    "--bcrypt-cost=4",
    "--single",
  ]);
  t.after(() => member.kill());
  await member.start(...flags);
  await member.ready();
  return member;
}
