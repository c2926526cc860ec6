// Builds and updates elements. Strings always become text, never HTML.

/** @typedef {Node | string | false | undefined} Child False, undefined and "" are skipped. */

/** @param {Child[]} children */
const present = (children) => children.flatMap((child) => (child ? [child] : []));

/**
 * Returns a new element.
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {string | Record<string, string>} attributes A string stands for the class.
 * @param {Child[]} children
 */
export function el(tag, attributes = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(typeof attributes === "string" ? { class: attributes } : attributes)) {
    element.setAttribute(name, value);
  }
  element.append(...present(children));
  return element;
}

/**
 * Returns an element of index.html.
 * @param {string} id
 */
export const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/**
 * Replaces the children of parent.
 * @param {Element} parent
 * @param {Child[]} children
 */
export function fill(parent, ...children) {
  parent.replaceChildren(...present(children));
}

/**
 * Works like fill, but keeps unchanged nodes, so that the focus and selected text survive.
 * The children must not have event handlers.
 * @param {Node} parent
 * @param {Child[]} children
 */
export function update(parent, ...children) {
  const wanted = present(children).map((child) => (typeof child === "string" ? new Text(child) : child));
  wanted.forEach((node, i) => {
    const old = parent.childNodes[i];
    if (!old) parent.appendChild(node);
    else if (old.isEqualNode(node)) return;
    else if (old.cloneNode().isEqualNode(node.cloneNode())) update(old, ...node.childNodes);
    else old.replaceWith(node);
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild?.remove();
}

/**
 * @param {string} label
 * @param {() => unknown} action
 */
export function button(label, action, className = "") {
  const element = el("button", { type: "button", class: className }, label);
  element.onclick = action;
  return element;
}

/**
 * Returns a term and its value for a <dl>.
 * @param {string} term
 * @param {Child[]} value
 */
export const fact = (term, ...value) => el("div", {}, el("dt", {}, term), el("dd", {}, ...value));

/**
 * @param {"info" | "warn" | "bad"} tone
 * @param {Child[]} content
 */
export const notice = (tone, ...content) => el("p", `notice ${tone}`, ...content);

/**
 * Returns a new SVG element.
 * @param {keyof SVGElementTagNameMap} tag
 * @param {Record<string, string>} attributes
 * @param {Node[]} children
 */
export function svg(tag, attributes, ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children);
  return element;
}

const iconPaths = {
  folder: "M3 7a2 2 0 0 1 2-2h4l2 2h8a2 2 0 0 1 2 2v8a2 2 0 0 1-2 2H5a2 2 0 0 1-2-2z",
  key: "M6 3h8l4 4v14H6zM9 12h6M9 16h6",
  good: "m5 12.5 4.5 4.5L19 7.5",
  warn: "M12 4 2.5 20h19zM12 10v4m0 3v.1",
  bad: "m6 6 12 12M18 6 6 18",
  moon: "M20 14.5A8.5 8.5 0 1 1 9.5 4 7 7 0 0 0 20 14.5z",
  refresh: "M19.5 15a8 8 0 1 1 0-6M20 4v5h-5",
};

/**
 * Returns an icon that screen readers skip.
 * @param {keyof typeof iconPaths} name
 */
export const icon = (name) =>
  svg("svg", { viewBox: "0 0 24 24", "aria-hidden": "true" }, svg("path", { d: iconPaths[name] }));

/**
 * Shows a message for a few seconds.
 * @param {string} text
 */
export function toast(text) {
  const message = el("p", {}, text);
  fill(byId("toast"), message);
  setTimeout(() => message.remove(), 4000);
}
