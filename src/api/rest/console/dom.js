// Builds and updates the page. All text reaches it as text nodes, never as markup.

import { reasonOf } from "./connection.js";
import { formatTime } from "./format.js";

const LOG_LINES_MAX = 50;

/** @typedef {Node | string} Content */

/** Returns the page's element with this id. @template {HTMLElement} T @param {string} id @param {new () => T} type @returns {T} */
export function byId(id, type) {
  const found = document.getElementById(id);
  if (!(found instanceof type)) throw new Error(`the page has no #${id}`);
  return found;
}

/** @type {(id: string) => HTMLInputElement} */
export const input = (id) => byId(id, HTMLInputElement);

/** @type {(tag: string, className: string, ...children: Content[]) => HTMLElement} */
export function element(tag, className, ...children) {
  const created = document.createElement(tag);
  if (className) created.className = className;
  created.append(...children.filter((child) => child !== ""));
  return created;
}

/** @type {(parent: Node, children: Node[]) => void} */
function update(parent, children) {
  children.forEach((child, index) => {
    const old = parent.childNodes[index];
    if (!old) parent.appendChild(child);
    else if (old.isEqualNode(child)) return;
    else if (old.cloneNode().isEqualNode(child.cloneNode())) update(old, [...child.childNodes]);
    else old.replaceWith(child);
  });
  while (parent.childNodes.length > children.length) parent.lastChild?.remove();
}

/**
 * Gives an element these children. Equal nodes stay, so that focus and selected text survive. So the children must have no
 * listeners: use `actionButton`.
 * @type {(id: string, ...children: Node[]) => void}
 */
export const render = (id, ...children) => update(byId(id, HTMLElement), children);

/** @type {(id: string, text: string) => void} */
export const showText = (id, text) => render(id, ...text ? [new Text(text)] : []);

/** @type {(id: string, isShown: boolean) => void} */
export function setShown(id, isShown) {
  byId(id, HTMLElement).hidden = !isShown;
}

/** Shows a card, and scrolls to it: on a phone, most of the panel is out of sight. @param {string} id */
export function reveal(id) {
  setShown(id, true);
  byId(id, HTMLElement).scrollIntoView({ block: "nearest" });
}

/** Returns a table whose headings are the keys of the rows. @type {(rows: Record<string, Content>[], ifEmpty?: string) => HTMLElement} */
export function table(rows, ifEmpty = "") {
  if (!rows[0]) return element("p", "card soft", ifEmpty);
  const headings = Object.keys(rows[0]).map((heading) => element("th", "", heading));
  const lines = rows.map((row) => element("tr", "", ...Object.entries(row).map(([heading, content]) => {
    const cell = element("td", "", content);
    cell.dataset.label = heading;
    return cell;
  })));
  return element("table", "", element("thead", "", element("tr", "", ...headings)), element("tbody", "", ...lines));
}

/** Returns the children of a `dl`, without the empty rows. @type {(rows: Record<string, string | null | undefined>) => HTMLElement[]} */
export const definitions = (rows) => Object.entries(rows).flatMap(([name, text]) => text ? [element("dt", "", name), element("dd", name, text)] : []);

/** @param {string} list @param {string} text */
export function log(list, text, timeMs = Date.now()) {
  const lines = byId(list, HTMLElement);
  lines.prepend(element("li", "", element("time", "soft", formatTime(timeMs)), element("span", "", text)));
  while (lines.children.length > LOG_LINES_MAX) lines.lastChild?.remove();
}

/** Disables each button that has a reason, and returns the reasons as one text. @param {Record<string, string>} denials by the button's id */
export function restrict(denials) {
  const shown = Object.entries(denials).filter(([id]) => !byId(id, HTMLElement).hidden);
  for (const [id, denial] of shown) Object.assign(byId(id, HTMLButtonElement), { disabled: denial !== "", title: denial });
  return [...new Set(shown.map(([, denial]) => denial))].filter(Boolean).join(" ");
}

/** Runs an action, and shows in an element why it has failed. @param {string} errorId @param {() => Promise<unknown>} action */
export async function attempt(errorId, action) {
  showText(errorId, "");
  try {
    await action();
  } catch (error) {
    showText(errorId, reasonOf(error));
    reveal(errorId);
  }
}

/** @type {(id: string, handler: (event: MouseEvent) => void) => void} */
export const onClick = (id, handler) => byId(id, HTMLElement).addEventListener("click", handler);

/** A form is not submitted again while its handler runs. @type {(id: string, handler: (form: HTMLFormElement) => unknown) => void} */
export function onSubmit(id, handler) {
  const form = byId(id, HTMLFormElement);
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    if (form.ariaBusy === "true") return;
    form.ariaBusy = "true";
    try {
      await handler(form);
    } finally {
      form.ariaBusy = "false";
    }
  });
}

/** Returns a button for `onAction`. @param {string} text @param {{name: string, value: string, className?: string, denial?: string}} action */
export function actionButton(text, { name, value, className = "", denial = "" }) {
  return Object.assign(element("button", className, text), { name, value, disabled: denial !== "", title: denial });
}

/** Handles the clicks on the buttons of a name within an element. @type {(id: string, name: string, handler: (value: string) => unknown) => void} */
export const onAction = (id, name, handler) => onClick(id, ({ target }) => target instanceof HTMLButtonElement && target.name === name && handler(target.value));
