// Starts the page, and switches between the cluster view and the key browser.

import { watchCluster } from "./cluster.js";
import { byId } from "./dom.js";
import { loadKeys, showKeys } from "./keys.js";
import { setUpTheme } from "./theme.js";

function showView() {
  const current = location.hash.startsWith("#/keys") ? "keys" : "cluster";
  for (const name of ["cluster", "keys"]) {
    byId(name).hidden = name !== current;
    byId(`to-${name}`).ariaCurrent = name === current ? "page" : null;
  }
}

addEventListener("hashchange", () => {
  showView();
  showKeys();
});
addEventListener("reload-keys", () => {
  showView();
  loadKeys();
});
showView();
watchCluster();
loadKeys();
setUpTheme();
