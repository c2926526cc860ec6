// Switches between light and dark colors. The page follows the system unless the user chooses otherwise.

import { byId, icon } from "./dom.js";

const themeItem = "muster-theme";
const prefersDark = matchMedia("(prefers-color-scheme: dark)");
const systemTheme = () => (prefersDark.matches ? "dark" : "light");
const theme = () => localStorage.getItem(themeItem) ?? systemTheme();

function apply() {
  document.documentElement.style.colorScheme = theme();
  byId("theme").ariaPressed = String(theme() === "dark");
}

export function setUpTheme() {
  byId("theme").append(icon("moon"));
  byId("theme").onclick = () => {
    const other = theme() === "dark" ? "light" : "dark";
    if (other === systemTheme()) localStorage.removeItem(themeItem);
    else localStorage.setItem(themeItem, other);
    apply();
  };
  prefersDark.onchange = apply;
  apply();
}
