// Raster tiles of another server: those of `console.tileUrl`, or else OpenStreetMap's once the user turns them on.

import { element, input, onClick, render, setShown, showText } from "../dom.js";
import { clamp } from "./view.js";

const OPEN_STREET_MAP = "https://tile.openstreetmap.org/{z}/{x}/{y}.png";
const TILE_PX = 256;
const ZOOM_MAX = 19;
/** More than a large screen shows. */
const CACHED_MAX = 512;

export class StreetTiles {
  #url = "";
  /** @type {Node} */
  #credit = new Text();
  /** @type {Map<string, HTMLImageElement>} The least recently used comes first. */
  #images = new Map();
  #onChange;
  #idPrefix;

  /** @param {() => void} onChange @param {string} idPrefix that of the map's elements */
  constructor(onChange, idPrefix) {
    this.#idPrefix = idPrefix;
    this.#onChange = onChange;
    onClick(`${idPrefix}streets`, onChange);
  }

  /** The choice is not in the address: a shared link must not make a browser ask a third party. @param {Settings} settings */
  offer({ tileUrl, tileCredit }) {
    const link = Object.assign(element("a", "", "© OpenStreetMap contributors"), { href: "https://www.openstreetmap.org/copyright" });
    this.#url = tileUrl || OPEN_STREET_MAP;
    this.#credit = tileUrl ? new Text(tileCredit) : link;
    input(`${this.#idPrefix}streets`).checked = tileUrl !== "";
    showText(`${this.#idPrefix}streets-name`, tileUrl ? "Streets" : "OpenStreetMap");
    setShown(`${this.#idPrefix}streets-row`, true);
  }

  get isOn() {
    return input(`${this.#idPrefix}streets`).checked;
  }

  /** @param {CanvasRenderingContext2D} pen @param {import("./view.js").View} view */
  draw(pen, view) {
    if (!this.isOn) return;
    const zoom = clamp(Math.round(Math.log2(360 * view.scale / TILE_PX)), 0, ZOOM_MAX), count = 2 ** zoom, side = 360 * view.scale / count;
    const centre = view.project({ x: 0, y: 0 }), left = centre.x - 180 * view.scale, top = centre.y - 180 * view.scale;
    let hasFailed = false;
    // The scene must stand out, in the dark theme too.
    pen.filter = matchMedia("(prefers-color-scheme: dark)").matches ? "brightness(0.45)" : "saturate(0.6)";
    for (let row = Math.max(Math.floor(-top / side), 0); row < count && top + row * side < view.screen.height; row++) {
      for (let column = Math.floor(-left / side); left + column * side < view.screen.width; column++) {
        const image = this.#image(this.#url.replace("{z}", `${zoom}`).replace("{x}", `${(column % count + count) % count}`).replace("{y}", `${row}`));
        if (image.naturalWidth > 0) pen.drawImage(image, Math.floor(left + column * side), Math.floor(top + row * side), Math.ceil(side), Math.ceil(side));
        else hasFailed ||= image.complete;
      }
    }
    render(`${this.#idPrefix}credit`, new Text(hasFailed ? `Some tiles of ${new URL(this.#url).host} do not load. ` : ""), this.#credit.cloneNode(true));
  }

  /** @param {string} src */
  #image(src) {
    const image = this.#images.get(src) ?? Object.assign(new Image(), { onload: this.#onChange, onerror: this.#onChange, referrerPolicy: "origin", src });
    this.#images.delete(src);
    this.#images.set(src, image);
    if (this.#images.size > CACHED_MAX) this.#images.delete(this.#images.keys().next().value ?? "");
    return image;
  }
}
