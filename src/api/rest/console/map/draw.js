// Draws the scene on the canvas.

import { prefixOf } from "../format.js";
import { isEarth, ringArea } from "../geometry.js";
import { BaseMap } from "./base-map.js";
import { addLine, beginFrame, cross, disc, polygon, readTheme, trace } from "./canvas.js";
import { graticule, scaleBar } from "./graticule.js";
import { drawLabels } from "./labels.js";
import { squareBox } from "./objects.js";
import { RING_MS } from "./triggers.js";
import { distance } from "./view.js";

const NODE_RADIUS_PX = 8;
const HATCH_SPACING_PX = 12;
/** The radius of the hatched disc that stands for an unreachable group without a cell. */
const LOST_RADIUS_PX = 90;
/** With at most this many nodes, shapes or objects of one prefix on the screen, they have labels. */
const LABELS_MAX = 60;
/** A moving object has a tail as long as its way in this time. */
const TAIL_MS = 1000;
const TAIL_MAX_PX = 22;
const OBJECT_LABELS_MAX = 200;
const DOT_RADIUS_PX = 2.2;
const LABELLED_DOT_RADIUS_PX = 4.5;
/** On Earth, larger squares of the density say less than the sample does. */
const SQUARE_MAX_PX = 60;
const TURN = 2 * Math.PI;

/**
 * @typedef {object} Scene
 * @property {import("./view.js").View} view
 * @property {import("../topology.js").Topology} topology
 * @property {import("./objects.js").ObjectLayer} objects
 * @property {import("./shapes.js").ShapeLayer} shapes
 * @property {import("./triggers.js").TriggerLayer} triggers
 * @property {import("./selection.js").SelectedObject | null} selected
 * @property {boolean} coloursPrefixes
 * @property {boolean} showsGroups
 * @property {Sketch[]} sketches
 *
 * @typedef {{at: Point, node: MapNode}} DrawnNode
 * @typedef {{at: Point, id: string, marker: import("./objects.js").Marker}} DrawnObject
 */

export class Painter {
  /** @type {DrawnNode[]} The last frame's nodes, for hit testing. */
  nodes = [];
  /** @type {DrawnObject[]} */
  objects = [];
  /** @type {(Outline & {id: string, path: Path2D})[]} */
  #outlines = [];
  /** @type {import("./labels.js").Label[]} */
  #labels = [];
  #theme = readTheme();
  #pen;
  #scene;

  /** @param {CanvasRenderingContext2D} pen @param {Scene} scene @param {() => void} redraw */
  constructor(pen, scene, redraw) {
    this.#pen = pen;
    this.#scene = scene;
    this.baseMap = new BaseMap(scene.view, redraw);
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => {
      this.#theme = readTheme();
      redraw();
    });
  }

  /** Draws a frame, and returns whether anything in it is moving. @param {number} now */
  draw(now) {
    const pen = this.#pen, { view, topology, objects, showsGroups, sketches, selected } = this.#scene;
    beginFrame(pen, view.screen);
    if (!topology.world) return false;
    this.#labels = isEarth(view.world) ? this.baseMap.draw(this.#theme) : [];
    this.nodes = showsGroups ? spread(topology.nodes().map((node) => ({ node, at: view.toScreen(node.position) }))) : [];
    pen.save();
    if (isEarth(view.world)) pen.clip(this.#rectangle(view.visible()));
    if (showsGroups) this.#drawCells(topology.world);
    if (objects.fallback && objects.density && !objects.isFiltered) this.#drawDensity(objects.density);
    this.#drawShapes();
    pen.restore();
    if (isEarth(view.world)) this.#drawGraticule();
    const isMoving = this.#drawObjects(now);
    sketches.forEach((sketch) => this.#drawSketch(sketch));
    const isLabelled = this.nodes.filter(({ at }) => this.#isOnScreen(at)).length <= LABELS_MAX;
    for (const drawn of this.nodes) this.#drawNode(drawn, isLabelled);
    if (showsGroups) this.#drawSites(topology.world);
    this.#drawSelected(now);
    drawLabels(pen, this.#labels, view.screen, this.#theme.back);
    return this.#drawEvents(now) || isMoving || (selected?.marker?.isMoving(now) ?? false);
  }

  /** Returns the id of the smallest shape at a pixel, so that a fence within another can be selected. @param {Point} pixel */
  shapeAt(pixel) {
    const pen = this.#pen, x = pixel.x * devicePixelRatio, y = pixel.y * devicePixelRatio;
    pen.lineWidth = 12;
    const hit = this.#outlines.filter(({ path, isArea }) => pen.isPointInStroke(path, x, y) || (isArea && pen.isPointInPath(path, x, y, "evenodd")));
    return hit.map(({ id, isArea, lines }) => ({ id, area: isArea ? ringArea(lines[0] ?? []) : 0 })).sort((a, b) => a.area - b.area)[0]?.id;
  }

  /** @param {string | undefined} group */
  #colour(group, alpha = 1) {
    return this.#shade(this.#scene.topology.hueOf(group), alpha);
  }

  /** @param {number} hue */
  #shade(hue, alpha = 1) {
    return `oklch(${this.#theme.tone} ${hue} / ${alpha})`;
  }

  /** @param {Point} pixel */
  #isOnScreen({ x, y }) {
    const { width, height } = this.#scene.view.screen;
    return x >= 0 && y >= 0 && x <= width && y <= height;
  }

  /** @param {Path2D} path @param {string} colour @param {number} width @param {number[]} dash */
  #stroke(path, colour, width, dash = []) {
    Object.assign(this.#pen, { strokeStyle: colour, lineWidth: width });
    this.#pen.setLineDash(dash);
    this.#pen.stroke(path);
    this.#pen.setLineDash([]);
  }

  /** @param {Path2D} path @param {string} colour @param {CanvasFillRule} rule */
  #fill(path, colour, rule = "nonzero") {
    this.#pen.fillStyle = colour;
    this.#pen.fill(path, rule);
  }

  /** @param {import("./labels.js").Label["kind"]} kind @param {string} text @param {Point} at @param {number} dy */
  #label(kind, text, { x, y }, dy, colour = this.#theme.text) {
    this.#labels.push({ kind, text, x, y: y + dy, colour });
  }

  /** @param {World} world @param {string} group */
  #isUnreachable({ lost }, group) {
    return lost.some((it) => it.group === group) || this.#scene.objects.missing.includes(group);
  }

  /** @param {World} world */
  #drawCells(world) {
    const { view } = this.#scene;
    for (const { group, corners, site } of world.cells) {
      const outline = trace(view, [[...corners, ...corners.slice(0, 1)]]);
      if (!isEarth(view.world)) this.#fill(outline, this.#colour(group, 0.13));
      this.#stroke(outline, this.#colour(group, 0.45), 1);
      if (this.#isUnreachable(world, group)) this.#hatch(corners.length > 0 ? outline : disc(view.toScreen(site), LOST_RADIUS_PX));
    }
  }

  #drawShapes() {
    const { view, topology, shapes, objects, selected } = this.#scene;
    this.#outlines = [];
    for (const { id, radius, outlines } of shapes.shown) {
      const hue = topology.hueOfPrefix(prefixOf(id)), [first = view.centre, ...others] = outlines[0]?.lines[0] ?? [];
      const top = others.reduce((highest, vertex) => vertex.y > highest.y ? vertex : highest, first);
      for (const { isArea, lines } of outlines) {
        const path = trace(view, lines);
        if (isArea) this.#fill(path, this.#shade(hue, 0.18), "evenodd");
        else if (radius > 0) this.#stroke(path, this.#shade(hue, 0.18), 2 * radius / view.pixelLength(top.y));
        this.#stroke(path, this.#shade(hue), id === selected?.id ? 3 : 1.5);
        this.#outlines.push({ id, path, isArea, lines });
      }
      if (shapes.shown.length <= LABELS_MAX && !objects.markers.has(id)) this.#label("shape", id, view.toScreen(top), -6);
    }
  }

  /** @param {Sketch} sketch */
  #drawSketch({ lines = [], isArea, handles = [], active, label }) {
    const { view } = this.#scene, { link, back } = this.#theme, path = trace(view, lines);
    this.#pen.globalAlpha = 0.15;
    if (isArea) this.#fill(path, link);
    this.#pen.globalAlpha = 1;
    this.#stroke(path, link, 2.5);
    for (const handle of handles) {
      const outline = disc(view.toScreen(handle), 6);
      this.#fill(outline, handle === active ? link : back);
      this.#stroke(outline, link, 2);
    }
    if (active && label) this.#label("selected", label, view.toScreen(active), 23, link);
  }

  /** @param {Box} box */
  #rectangle({ minX, minY, maxX, maxY }) {
    return polygon([{ x: minX, y: minY }, { x: maxX, y: minY }, { x: maxX, y: maxY }, { x: minX, y: maxY }].map(this.#scene.view.project));
  }

  /** Draws the meridians and parallels, labelled at the bottom and the right, and the scale bar. */
  #drawGraticule() {
    const pen = this.#pen, { view } = this.#scene, { soft, text } = this.#theme, lines = new Path2D();
    const { meridians, parallels } = graticule(view), { minX, minY, maxX, maxY } = view.visible();
    const [from, to] = [view.project({ x: minX, y: maxY }), view.project({ x: maxX, y: minY })];
    for (const { at } of meridians) addLine(lines, { x: at, y: from.y }, { x: at, y: to.y });
    for (const { at } of parallels) addLine(lines, { x: from.x, y: at }, { x: to.x, y: at });
    pen.globalAlpha = 0.14;
    this.#stroke(lines, soft, 1);
    pen.globalAlpha = 1;
    const bottom = Math.min(to.y + 16, view.screen.height - 6);
    for (const { at, label } of meridians) if (at > 24 && at < view.screen.width - 24) this.#label("grid", label, { x: at, y: bottom }, 0, soft);
    for (const { at, label } of parallels) if (at > 48 && at < bottom - 40) this.#labels.push({ kind: "grid", text: label, x: to.x - 2, y: at - 4, colour: soft, isRightAligned: true });
    const bar = scaleBar(view), end = { x: view.screen.width - 12, y: 28 };
    this.#stroke(addLine(new Path2D(), end, { x: end.x - bar.pixels, y: end.y }), text, 2);
    this.#labels.push({ kind: "alert", text: bar.label, x: end.x, y: end.y - 7, colour: text, isRightAligned: true });
  }

  /** @param {Path2D} area */
  #hatch(area) {
    const { width, height } = this.#scene.view.screen, lines = new Path2D();
    for (let x = -height; x < width; x += HATCH_SPACING_PX) addLine(lines, { x, y: height }, { x: x + height, y: 0 });
    this.#pen.save();
    this.#pen.clip(area);
    this.#pen.globalAlpha = 0.45;
    this.#stroke(lines, this.#theme.alert, 1);
    this.#pen.restore();
  }

  /** @param {Density} density */
  #drawDensity({ cells, groups }) {
    const { world, toScreen, scale } = this.#scene.view, width = world.width / cells * scale;
    if (isEarth(world) && width > SQUARE_MAX_PX && this.#scene.objects.markers.size > 0) return;
    const most = groups.flatMap(({ squares }) => squares).reduce((max, [, count]) => Math.max(max, count), 1);
    for (const { group, squares } of groups) {
      for (const [index, count] of squares) {
        const { minX, minY, maxX, maxY } = squareBox(index, cells, world);
        const top = toScreen({ x: (minX + maxX) / 2, y: maxY }), bottom = toScreen({ x: minX, y: minY });
        this.#pen.fillStyle = this.#colour(group, 0.1 + 0.6 * Math.log1p(count) / Math.log1p(most));
        this.#pen.fillRect(top.x - width / 2, top.y, width, bottom.y - top.y);
      }
    }
  }

  /** @param {number} now */
  #drawObjects(now) {
    const { view, objects, selected } = this.#scene;
    /** @type {Map<string, DrawnObject[]>} */
    const byPrefix = new Map();
    let isMoving = false;
    for (const [id, listed] of objects.markers) {
      const marker = (id === selected?.id && selected.marker) || listed, at = view.toScreen(marker.at(now)), prefix = prefixOf(id);
      isMoving ||= marker.isMoving(now);
      if (!byPrefix.has(prefix)) byPrefix.set(prefix, []);
      if (this.#isOnScreen(at)) byPrefix.get(prefix)?.push({ id, at, marker });
    }
    const kinds = [...byPrefix.values()], rare = kinds.filter(({ length }) => length <= LABELS_MAX).flat();
    const labelled = new Set(rare.length <= OBJECT_LABELS_MAX ? rare : []);
    this.objects = kinds.flat();
    this.#drawDots(this.objects.filter((object) => !labelled.has(object)), DOT_RADIUS_PX, now);
    this.#drawDots(labelled, LABELLED_DOT_RADIUS_PX, now);
    for (const { id, at } of labelled) if (id !== selected?.id) this.#label("object", id, at, -8, this.#theme.soft);
    return isMoving;
  }

  /** @param {Iterable<DrawnObject>} objects @param {number} radius @param {number} now */
  #drawDots(objects, radius, now) {
    const { view, topology, coloursPrefixes } = this.#scene;
    /** @type {Map<number, {dots: Path2D, tails: Path2D}>} Two paths per colour are faster than two per object. */
    const layers = new Map();
    for (const { id, at, marker } of objects) {
      const hue = coloursPrefixes ? topology.hueOfPrefix(prefixOf(id)) : topology.hueOf(topology.cellAt(marker.to)?.group);
      const layer = layers.get(hue) ?? { dots: new Path2D(), tails: new Path2D() };
      layers.set(hue, layer);
      disc(at, radius, layer.dots);
      if (!marker.isMoving(now)) continue;
      const [from, to] = [view.project(marker.from), view.project(marker.to)];
      const stretch = Math.min(TAIL_MS / marker.glideMs, TAIL_MAX_PX / distance(from, to));
      addLine(layer.tails, at, { x: at.x + (from.x - to.x) * stretch, y: at.y + (from.y - to.y) * stretch });
    }
    for (const [hue, { dots, tails }] of layers) {
      this.#stroke(tails, this.#shade(hue, 0.3), radius);
      this.#fill(dots, this.#shade(hue));
    }
  }

  /** Draws a widening ring for each new event, and returns whether there is any. @param {number} now */
  #drawEvents(now) {
    const { view, triggers } = this.#scene, fresh = triggers.shown.filter(({ seenAt }) => now - seenAt < RING_MS);
    for (const { event: { kind, position }, seenAt } of fresh) {
      const age = (now - seenAt) / RING_MS;
      if (position) this.#stroke(disc(view.toScreen(position), 6 + 20 * age), this.#shade(kind === "enter" ? 150 : 40, 1 - age), 3);
    }
    return fresh.length > 0;
  }

  /** Draws the selected object, with a line to each of its replicas. @param {number} now */
  #drawSelected(now) {
    const { view, selected } = this.#scene;
    if (!selected?.marker) return;
    const at = view.toScreen(selected.marker.at(now)), lines = new Path2D();
    const replicas = typeof selected.location === "string" ? [] : selected.location.replicas;
    // A node without a position of its own is at 0, 0.
    const placed = this.nodes.filter(({ node: { position } }) => position.x !== 0 || position.y !== 0);
    for (const drawn of placed) if (replicas.some(({ nodeId }) => nodeId === drawn.node.nodeId)) addLine(lines, at, drawn.at);
    this.#stroke(lines, this.#theme.soft, 1, [3, 5]);
    this.#fill(disc(at, 4), this.#theme.text);
    this.#stroke(disc(at, 9), this.#theme.text, 1.5);
    this.#label("selected", selected.id, at, -15);
  }

  /** @param {DrawnNode} drawn @param {boolean} isLabelled */
  #drawNode({ node, at }, isLabelled) {
    const { back, alert } = this.#theme, { x, y } = at, reach = NODE_RADIUS_PX + 4;
    const isDown = ["dead", "stopping", "killed"].includes(node.state), colour = isDown ? alert : this.#colour(node.group);
    const target = this.#scene.topology.world?.cells.find(({ group }) => group === node.cell);
    if (target && !isDown) this.#stroke(addLine(new Path2D(), at, this.#scene.view.toScreen(target.site)), colour, 1.5, [6, 5]);
    const diamond = [{ x, y: y - reach }, { x: x + reach, y }, { x, y: y + reach }, { x: x - reach, y }];
    // Objects are discs, so a node is none.
    const side = NODE_RADIUS_PX, square = [{ x: x - side, y: y - side }, { x: x + side, y: y - side }, { x: x + side, y: y + side }, { x: x - side, y: y + side }];
    const shape = polygon(node.role === "super-peer" ? diamond : square);
    this.#stroke(shape, back, 7);
    this.#fill(shape, node.state === "alive" || node.state === "leaving" ? colour : back);
    this.#stroke(shape, colour, 2);
    if (isDown) this.#stroke(cross(at, 3.5, 3.5), alert, 2);
    if (node.state === "leaving" || node.state === "starting") this.#stroke(disc(at, reach + 3), colour, 1.5, [3, 4]);
    if (isLabelled) this.#label("node", node.name, at, reach + 15, isDown ? alert : undefined);
  }

  /** @param {World} world */
  #drawSites(world) {
    for (const { group, site, members, capacity, nodes } of world.cells) {
      const at = this.#scene.view.toScreen(site);
      if (this.nodes.every((drawn) => distance(drawn.at, at) > NODE_RADIUS_PX)) this.#stroke(cross(at, 5, 0), this.#theme.text, 1);
      const down = nodes?.filter(({ state }) => state === "dead").length;
      // The count of a group that does not respond is out of date.
      const isUnreachable = this.#isUnreachable(world, group), label = isUnreachable ? group : `${group} ${members}/${capacity}${down ? `, ${down} down` : ""}`;
      if (world.cells.length <= LABELS_MAX || this.#scene.view.zoom > 2) this.#label(isUnreachable ? "alert" : "group", label, at, 44, this.#colour(group));
      if (isUnreachable) this.#label("alert", "does not respond", at, 60, this.#theme.alert);
    }
  }
}

/** Spreads overlapping nodes on a circle around their position. @type {(nodes: DrawnNode[]) => DrawnNode[]} */
function spread(nodes) {
  /** @type {Map<string, DrawnNode[]>} */
  const crowds = new Map();
  for (const drawn of nodes) {
    const key = `${Math.round(drawn.at.x / 16)} ${Math.round(drawn.at.y / 16)}`;
    crowds.set(key, [...crowds.get(key) ?? [], drawn]);
  }
  return [...crowds.values()].flatMap((crowd) => crowd.map(({ node, at }, index) => {
    const [radius, angle] = [crowd.length > 1 ? Math.max(36, crowd.length * 8) : 0, TURN * index / crowd.length];
    return { node, at: { x: at.x + radius * Math.sin(angle), y: at.y - radius * Math.cos(angle) } };
  }));
}
