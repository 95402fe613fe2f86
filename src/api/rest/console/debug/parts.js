// What the views of actors and traces share.

import { byId, element, render } from "../dom.js";

/** @param {number} micros */
export function formatMicros(micros) {
  if (micros < 999.5) return `${Math.round(micros)}\u00a0µs`;
  return micros < 999_500 ? `${+(micros / 1000).toPrecision(3)}\u00a0ms` : `${+(micros / 1e6).toPrecision(3)}\u00a0s`;
}

/** @type {<T>(items: T[], number: (item: T) => number) => number} */
export const sumOf = (items, number) => items.reduce((sum, item) => sum + number(item), 0);

/** Returns an element with an id. @type {(tag: string, id: string, className?: string, ...children: import("../dom.js").Content[]) => HTMLElement} */
export const part = (tag, id, className = "", ...children) => Object.assign(element(tag, className, ...children), { id });

/** @type {(tag: string, attributes: Record<string, string | number>, ...children: (Node | string)[]) => SVGElement} */
export function svg(tag, attributes, ...children) {
  const created = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) created.setAttribute(name, String(value));
  created.append(...children);
  return created;
}

/** Sets custom properties of an element's style. @type {(styled: HTMLElement, properties: Record<string, string | number>) => HTMLElement} */
export function withStyle(styled, properties) {
  for (const [name, value] of Object.entries(properties)) styled.style.setProperty(`--${name}`, String(value));
  return styled;
}

/** Like `render`, but the focus stays with its action, also if that button moves or changes. @type {(id: string, ...children: Node[]) => void} */
export function renderKeepingFocus(id, ...children) {
  const parent = byId(id, HTMLElement), focused = document.activeElement;
  const { name, value } = focused instanceof HTMLButtonElement && parent.contains(focused) ? focused : { name: null, value: null };
  render(id, ...children);
  [...parent.querySelectorAll("button")].find((button) => button.name === name && button.value === value)?.focus({ preventScroll: true });
}

/** Fills a view, unless the viewer may not see it. Returns whether it has. @param {import("../session.js").Session} session @param {string} id @param {Node[]} children */
export function buildView(session, id, children) {
  const view = byId(id, HTMLElement), denial = session.denial("admin");
  view.classList.add("page", "debug");
  view.append(...denial ? [element("p", "card", `${denial} Actors and traces need it.`)] : children);
  return !denial;
}
