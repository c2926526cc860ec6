import assert from "node:assert/strict";
import { test } from "node:test";
import { clusterHealth } from "../../server/internal/clientport/console/page/health.js";

/** Returns the verdict of n1 on three voters that give these reason codes. n1 reaches only the others' peer ports. */
function verdict(codes, severity = "warning") {
  const names = ["n1", "n2", "n3"];
  const members = names.map((id, i) => ({ id, name: id, role: "voter", leader: !i, err: i ? "no answer" : undefined }));
  const [own, ...others] = names.map((id) => ({
    id,
    name: id,
    reasons: codes[id] ? [{ code: codes[id], severity, text: id }] : [],
  }));
  const why = { node: "n1", reasons: own.reasons, survey: { members: others, reasons: [] } };
  const { tone, label } = clusterHealth({ status: { from: "n1", members }, why, offline: false });
  return `${tone}: ${label}`;
}

test("a standby counts for the health of the cluster only if it lags", () => {
  const label = (lag) => {
    const members = [
      { id: "e1", name: "e1", role: "voter", leader: true },
      { id: "w1", name: "w1", role: "learner", lag },
    ];
    const why = { node: "e1", reasons: [], survey: { members: [], reasons: [] } };
    return clusterHealth({ status: { from: "e1", members }, why, offline: false }).label;
  };
  assert.equal(label({ seconds: 0.4 }), "Healthy");
  assert.equal(label({ seconds: 45 }), "w1 behind");
});

test("the cluster is not green while it refuses writes", () => {
  assert.equal(verdict({ n1: "client_refused", n2: "prefix_quota_full" }), "warn: Quota full");
  assert.equal(verdict({ n3: "client_refused" }), "warn: Requests refused");
  assert.equal(verdict({ n1: "migrating" }), "bad: Writes refused");
  assert.equal(verdict({ n2: "client_heavy" }), "good: Available");
});

test("the reasons of the members count for the health of the cluster", () => {
  assert.equal(verdict({ n1: "standby" }, "info"), "good: Healthy");
  assert.equal(verdict({ n2: "data_differs" }, "critical"), "warn: Needs attention");
  assert.equal(verdict({ n1: "disk_full" }), "warn: n1 disk full");
  assert.equal(verdict({ n3: "disk_stalled" }), "warn: n3 disk stalled");
  assert.equal(verdict({ n2: "apply_stalled", n3: "disk_full" }), "bad: Quorum impaired");
});
