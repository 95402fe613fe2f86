// Asks which shapes contain a point, and which objects are nearest to it.

import { actionButton, attempt, element, onAction, onClick, render, reveal, setShown } from "../dom.js";
import { continuous, formatLength, formatPoint } from "../geometry.js";

const RESULTS_MAX = 8;

export class Probe {
  isOpen = false;
  /** @type {Sketch} */
  sketch = {};
  #map;

  /** @param {import("./page.js").MapPage} map */
  constructor(map) {
    this.#map = map;
    onClick("probe-close", () => this.close());
    onAction("probe", "select", (id) => {
      this.close();
      map.inspector.select({ id });
    });
  }

  begin() {
    this.isOpen = true;
    render("probe-result", element("p", "", "Click a point on the map."));
    reveal("probe");
  }

  close() {
    this.isOpen = false;
    this.sketch = {};
    setShown("probe", false);
    this.#map.refresh();
  }

  /** @param {Point} pixel */
  click(pixel) {
    void attempt("map-error", () => this.#ask(this.#map.view.positionAt(pixel)));
  }

  /** @param {Point} point */
  async #ask(point) {
    const { session, view, objects: { prefix, where, density }, refresh } = this.#map;
    const limit = Math.min(density?.pageSize ?? RESULTS_MAX, RESULTS_MAX);
    const query = new URLSearchParams({ x: `${point.x}`, y: `${point.y}`, limit: `${limit}`, prefix, where, partial: "refuse" });
    /** @type {(path: string) => Promise<Sample>} */
    const search = (path) => session.connection.request(`/nomad/v1/${path}?${query}`);
    this.sketch = { handles: [point], active: point };
    render("probe-result", element("p", "soft", "Asking…"));
    refresh();
    const [shapes, nearest] = await Promise.all([search("intersects"), search("nearby")]).catch((error) => {
      if (this.sketch.active === point) render("probe-result", element("p", "", "There is no result. Click the point again."));
      throw error;
    });
    if (this.sketch.active !== point) return;
    this.sketch.lines = nearest.items.slice(0, 1).map(({ position }) => continuous(view.world, [point, position]));
    /** @type {(page: Sample) => HTMLElement} */
    const list = ({ items, next }) => element("ul", "", ...items.map(({ id, distance }) => element(
      "li", "",
      actionButton(id, { name: "select", value: id, className: "link" }),
      distance === undefined ? "" : ` ${formatLength(view.world, +distance.toPrecision(3))}`,
    )), element("li", "soft", next ? "There may be more." : items.length > 0 ? "" : prefix || where ? "None that the filter admits." : "None."));
    const heading = element("strong", "", formatPoint(view.world, point));
    render("probe-result", heading, element("h2", "", "Shapes at this point"), list(shapes), element("h2", "", "Nearest objects"), list(nearest));
    reveal("probe");
    refresh();
  }
}
