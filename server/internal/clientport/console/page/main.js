// Starts the page, and switches between its views.

import { watchCluster } from "./cluster.js";
import { byId } from "./dom.js";
import { loadKeys, showKeys } from "./keys.js";
import { showLeases } from "./leases.js";
import { showLoad } from "./load.js";
import { reload } from "./route.js";
import { showSpace } from "./space.js";
import { setUpTheme } from "./theme.js";

const views = ["cluster", "keys", "leases", "locks", "load", "space", "watches"];

function showView() {
  const current = views.find((name) => location.hash.startsWith(`#/${name}`)) ?? "cluster";
  for (const name of views) {
    byId(name).hidden = name !== current;
    byId(`to-${name}`).ariaCurrent = name === current ? "page" : null;
  }
  showLeases();
  showLoad();
  showSpace();
}

addEventListener("hashchange", () => {
  showView();
  showKeys();
});
// A link to the current address causes no hashchange.
addEventListener("click", ({ target }) => {
  if (target instanceof Element && target.closest("a")?.href === location.href) reload();
});
addEventListener("reload-keys", () => {
  showView();
  loadKeys();
});
showView();
watchCluster();
loadKeys();
setUpTheme();
