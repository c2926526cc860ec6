// An application on etcd3 from npm, with the library's own retries and circuit breakers.
// script_test.go describes its input and output.
import { randomBytes } from "node:crypto";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { Etcd3 } from "etcd3";

const hosts = process.argv[2].split(",");
const [workers, ttl, timeout] = process.argv.slice(3, 6).map(Number);
const [username, password] = process.argv.slice(6);

// The input ends when the test does, even if the test is killed.
const commands = createInterface({ input: process.stdin }).on("close", () => process.exit(0));

function report(activity, error) {
  console.log(`${activity}\t${error ? String(error.message || error).replace(/\s+/g, " ") : ""}`);
}

const attempt = (activity, request) =>
  request.then(
    () => report(activity),
    (error) => report(activity, error),
  );

const connect = (seconds) =>
  new Etcd3({
    hosts,
    auth: username && { username, password },
    grpcOptions: { "grpc.enable_http_proxy": 0 },
    defaultCallOptions: (call) => (call.isStream ? {} : { deadline: Date.now() + 1000 * seconds }),
  });

async function sendRequests(client, i) {
  const key = `/node/${i}`;
  const requests = [
    () => client.put(key).value("value").exec(),
    () => client.get(key).exec(),
    () => client.if(key, "Value", "==", "value").then(client.put(key).value("other")).commit(),
    () => client.getAll().prefix("/list/").exec(),
  ];
  for (let n = 0; ; n++) {
    await attempt(`request ${i}`, requests[n % requests.length]());
    await sleep(200);
  }
}

async function watch(client, i) {
  const watcher = await client.watch().key("/tick").create();
  watcher.on("put", () => report(`watch ${i}`));
  watcher.on("disconnected", (error) => report(`stream ${i}`, error)); // the library reopens the stream
  watcher.on("error", (error) => report(`watch ${i}`, error));
}

async function holdLease(client, i) {
  const lease = client.lease(ttl);
  lease.on("keepaliveSucceeded", () => report(`renewal ${i}`));
  lease.on("keepaliveFailed", (error) => report(`renewal ${i}`, error));
  lease.on("lost", (error) => report(`lease ${i}`, error));
  await lease.put(`/leases/node/${i}`).value("");
}

// The first campaign wins the election, and the second waits until the end.
async function campaign(client, i, name) {
  const election = client.election(name, ttl);
  const winner = await election.campaign("winner").wait();
  winner.on("error", (error) => report(`election ${i}`, error));
  const waiter = election.campaign("waiter");
  waiter.on("elected", () => report(`election ${i}`, "another candidate was elected"));
  waiter.on("error", (error) => report(`wait ${i}`, error));
}

// Each attempt gets a name of its own, because a failed attempt may have taken a lock.
async function retry(i, begin) {
  for (let n = 0; ; n++) {
    try {
      return await begin(`node/${i}/${n}`);
    } catch (error) {
      if (n === 20) throw error;
      await sleep(1000);
    }
  }
}

async function startWorker(i) {
  const client = connect(timeout);
  await retry(i, () => watch(client, i));
  await retry(i, () => holdLease(client, i));
  await retry(i, (name) => client.lock(`/locks/${name}`).ttl(ttl).acquire());
  await retry(i, (name) => campaign(client, i, name));
  sendRequests(client, i);
}

await Promise.all(Array.from({ length: workers }, (_, i) => startWorker(i)));
console.log("done");

for await (const command of commands) {
  const [puts, size, lists] = command.split(" ").map(Number);
  const client = connect(60);
  const value = randomBytes(size);
  const send = (i) => (i < puts ? client.put(`/burst/${i}`).value(value) : client.getAll().prefix("/list/")).exec();
  await Promise.all(Array.from({ length: puts + lists }, (_, i) => attempt(`burst ${i}`, send(i))));
  client.close();
  console.log("done");
}
