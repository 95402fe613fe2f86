// The labels of one frame. A label is left out if it would overlap a more important one.

const LENGTH_MAX = 32;
/** The box of a label reaches this far above its baseline, and below it. */
const ASCENT_PX = 11;
const DESCENT_PX = 3;
const MARGIN_PX = 2;
/** An object's label that does not fit above its dot moves this far, to below the dot. */
const BELOW_PX = 25;

/** From the most important to the least. */
const KINDS = /** @type {const} */ (["selected", "node", "alert", "shape", "group", "grid", "object", "country"]);

/** @typedef {Point & {text: string, kind: typeof KINDS[number], colour: string, isRightAligned?: boolean}} Label */

/** @param {CanvasRenderingContext2D} pen @param {Label[]} labels @param {Size} screen @param {string} halo */
export function drawLabels(pen, labels, { width, height }, halo) {
  /** @type {Box[]} */
  const taken = [];
  Object.assign(pen, { textAlign: "center", lineWidth: 3, strokeStyle: halo });
  for (const kind of KINDS) {
    const style = kind === "country" ? "italic" : ["selected", "alert", "group", "shape"].includes(kind) ? "600" : "";
    pen.font = `${style} 12px system-ui, sans-serif`;
    for (const label of labels.filter((it) => it.kind === kind)) {
      const text = label.text.length > LENGTH_MAX ? `${label.text.slice(0, LENGTH_MAX)}…` : label.text;
      const half = pen.measureText(text).width / 2 + MARGIN_PX, x = label.x - (label.isRightAligned ? half : 0);
      const baselines = kind === "object" ? [label.y, label.y + BELOW_PX] : [label.y];
      const boxes = baselines.map((y) => ({ minX: x - half, minY: y - ASCENT_PX, maxX: x + half, maxY: y + DESCENT_PX }));
      const box = boxes.find((it) => overlap(it, { minX: 0, minY: 0, maxX: width, maxY: height }) && !taken.some((other) => overlap(it, other)));
      if (!box || (kind === "country" && (box.minX < 0 || box.maxX > width))) continue;
      taken.push(box);
      pen.fillStyle = label.colour;
      pen.strokeText(text, x, box.minY + ASCENT_PX);
      pen.fillText(text, x, box.minY + ASCENT_PX);
    }
  }
}

/** @type {(a: Box, b: Box) => boolean} */
export const overlap = (a, b) => a.minX < b.maxX && b.minX < a.maxX && a.minY < b.maxY && b.minY < a.maxY;
