// Draws the scene on the canvas.

import { METRES_PER_DEGREE, isEarth } from "./geometry.js";
import { graticule, scaleBar } from "./graticule.js";
import { prefixOf, squareBox } from "./objects.js";
import { RING_MS } from "./triggers.js";
import { clamp, distance } from "./view.js";

const NODE_RADIUS_PX = 8;
const HATCH_SPACING_PX = 12;
/** The radius of the hatched disc that stands for an unreachable group without a cell. */
const LOST_RADIUS_PX = 90;
/** With at most this many objects or nodes on the screen, each has a label. */
const LABELS_MAX = 60;
const LABEL_LENGTH_MAX = 32;
/** A moving object has a tail as long as its way in this time. */
const TAIL_MS = 1000;
const TAIL_MAX_PX = 22;
/** On Earth, larger squares of the density say less than the sample does. */
const SQUARE_MAX_PX = 60;
const TURN = 2 * Math.PI;

/**
 * @typedef {object} Scene
 * @property {import("./view.js").View} view
 * @property {import("./topology.js").Topology} topology
 * @property {import("./objects.js").ObjectLayer} objects
 * @property {import("./shapes.js").ShapeLayer} shapes
 * @property {import("./triggers.js").TriggerLayer} triggers
 * @property {import("./selection.js").SelectedObject | null} selected
 * @property {boolean} coloursPrefixes
 *
 * @typedef {{at: Point, node: MapNode}} DrawnNode
 * @typedef {{at: Point, id: string}} DrawnObject
 */

export class Painter {
  /** @type {DrawnNode[]} The last frame's nodes, for hit testing. */
  nodes = [];
  /** @type {DrawnObject[]} */
  objects = [];
  #theme = { back: "", text: "", soft: "", alert: "", tone: "" };
  #pen;
  #scene;

  /** @param {CanvasRenderingContext2D} pen @param {Scene} scene */
  constructor(pen, scene) {
    this.#pen = pen;
    this.#scene = scene;
    this.readTheme();
  }

  readTheme() {
    const style = getComputedStyle(document.documentElement), read = (/** @type {string} */ name) => style.getPropertyValue(name).trim();
    this.#theme = { back: read("--back"), text: read("--text"), soft: read("--soft"), alert: read("--alert"), tone: read("--tone") };
  }

  /** Draws a frame, and returns whether anything in it is moving. @param {number} now */
  draw(now) {
    const pen = this.#pen, { view, topology, objects } = this.#scene, ratio = devicePixelRatio;
    const [width, height] = [Math.round(view.screen.width * ratio), Math.round(view.screen.height * ratio)];
    if (pen.canvas.width !== width || pen.canvas.height !== height) Object.assign(pen.canvas, { width, height });
    pen.setTransform(ratio, 0, 0, ratio, 0, 0);
    pen.clearRect(0, 0, view.screen.width, view.screen.height);
    pen.lineJoin = pen.lineCap = "round";
    pen.textAlign = "center";
    if (!topology.world) return false;
    this.nodes = spread(topology.nodes().map((node) => ({ node, at: view.toScreen(node.position) })));
    pen.save();
    if (isEarth(view.world)) pen.clip(this.#rectangle(view.visible()));
    this.#drawCells(topology.world);
    if (objects.fallback && objects.density && !objects.isFiltered) this.#drawDensity(objects.density);
    const shapeLabels = this.#drawShapes();
    pen.restore();
    if (isEarth(view.world)) this.#drawGraticule();
    const isMoving = this.#drawObjects(now), unlabelled = shapeLabels.filter(({ id }) => !objects.markers.has(id));
    if (shapeLabels.length <= LABELS_MAX) for (const { id, at } of unlabelled) this.#label(id, at, -6, this.#theme.soft);
    this.objects.push(...unlabelled);
    this.#drawSelected(now);
    const isLabelled = this.nodes.filter(({ at }) => this.#isOnScreen(at)).length <= LABELS_MAX;
    for (const drawn of this.nodes) this.#drawNode(drawn, isLabelled);
    this.#drawSites(topology.world);
    return this.#drawEvents(now) || isMoving || (this.#scene.selected?.marker?.isMoving(now) ?? false);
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

  /** @param {string} text @param {Point} at @param {number} dy */
  #label(text, { x, y }, dy, colour = this.#theme.text, weight = 400) {
    const pen = this.#pen, shown = text.length > LABEL_LENGTH_MAX ? `${text.slice(0, LABEL_LENGTH_MAX)}…` : text;
    Object.assign(pen, { font: `${weight} 12px system-ui, sans-serif`, lineWidth: 3, strokeStyle: this.#theme.back, fillStyle: colour });
    pen.strokeText(shown, x, y + dy);
    pen.fillText(shown, x, y + dy);
  }

  /** @param {World} world @param {string} group */
  #isUnreachable({ lost }, group) {
    return lost.some((it) => it.group === group) || this.#scene.objects.missing.includes(group);
  }

  /** @param {World} world */
  #drawCells(world) {
    const { project, toScreen } = this.#scene.view, turns = isEarth(world.world) ? [-360, 0, 360] : [0];
    for (const { group, corners, site } of world.cells) {
      const outline = new Path2D();
      for (const turn of turns) outline.addPath(polygon(corners.map(({ x, y }) => project({ x: x + turn, y }))));
      this.#fill(outline, this.#colour(group, 0.13));
      this.#stroke(outline, this.#colour(group, 0.45), 1);
      if (this.#isUnreachable(world, group)) this.#hatch(corners.length > 0 ? outline : disc(toScreen(site), LOST_RADIUS_PX));
    }
  }

  /** Draws the shapes, and returns the first vertex of each. @returns {DrawnObject[]} */
  #drawShapes() {
    const { view, topology, shapes } = this.#scene, onEarth = isEarth(view.world);
    return shapes.shown.map(({ id, radius, outlines }) => {
      const hue = topology.hueOfPrefix(prefixOf(id)), width = 2 * radius * view.scale / (onEarth ? METRES_PER_DEGREE : 1);
      for (const { isArea, lines } of outlines) {
        const path = new Path2D();
        for (const turn of onEarth ? [-360, 0, 360] : [0]) {
          for (const line of lines) {
            line.map(({ x, y }) => view.project({ x: x + turn, y })).forEach((at, index) => index ? path.lineTo(at.x, at.y) : addLine(path, at, { x: at.x + 0.01, y: at.y }));
          }
        }
        if (isArea) this.#fill(path, this.#shade(hue, 0.2), "evenodd");
        else if (width > 0) this.#stroke(path, this.#shade(hue, 0.2), width);
        this.#stroke(path, this.#shade(hue), 1.5);
      }
      return { id, at: view.toScreen(outlines[0]?.lines[0]?.[0] ?? view.centre) };
    });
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
    pen.globalAlpha = 0.3;
    this.#stroke(lines, soft, 1);
    pen.globalAlpha = 1;
    const bottom = Math.min(to.y + 16, view.screen.height - 6);
    for (const { at, label } of meridians) if (at > 24 && at < view.screen.width - 24) this.#label(label, { x: at, y: bottom }, 0, soft);
    pen.textAlign = "right";
    for (const { at, label } of parallels) if (at > 48 && at < bottom - 12) this.#label(label, { x: to.x - 4, y: at }, -4, soft);
    const bar = scaleBar(view), end = { x: view.screen.width - 12, y: 28 };
    this.#stroke(addLine(new Path2D(), end, { x: end.x - bar.pixels, y: end.y }), text, 2);
    this.#label(bar.label, end, -7);
    pen.textAlign = "center";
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
    const { world, toScreen, scale, scaleX } = this.#scene.view, [width, height] = [world.width / cells * scaleX, world.height / cells * scale];
    if (isEarth(world) && height > SQUARE_MAX_PX && this.#scene.objects.markers.size > 0) return;
    const most = groups.flatMap(({ squares }) => squares).reduce((max, [, count]) => Math.max(max, count), 1);
    for (const { group, squares } of groups) {
      for (const [index, count] of squares) {
        const { minX, minY, maxX, maxY } = squareBox(index, cells, world);
        const { x, y } = toScreen({ x: (minX + maxX) / 2, y: (minY + maxY) / 2 });
        this.#pen.fillStyle = this.#colour(group, 0.1 + 0.6 * Math.log1p(count) / Math.log1p(most));
        this.#pen.fillRect(x - width / 2, y - height / 2, width, height);
      }
    }
  }

  /** @param {number} now */
  #drawObjects(now) {
    const { view, topology, objects, selected } = this.#scene, radius = clamp(2.6 + Math.log2(view.zoom / view.fitZoom), 2.6, 5.5);
    /** @type {Map<number, {dots: Path2D, tails: Path2D}>} Two paths per colour are faster than two per object. */
    const layers = new Map();
    let isMoving = false;
    this.objects = [];
    for (const [id, listed] of objects.markers) {
      const marker = (id === selected?.id && selected.marker) || listed, at = view.toScreen(marker.at(now));
      isMoving ||= marker.isMoving(now);
      if (!this.#isOnScreen(at)) continue;
      this.objects.push({ id, at });
      const hue = this.#scene.coloursPrefixes ? topology.hueOfPrefix(prefixOf(id)) : topology.hueOf(topology.cellAt(marker.to)?.group);
      const layer = layers.get(hue) ?? { dots: new Path2D(), tails: new Path2D() };
      layers.set(hue, layer);
      disc(at, radius, layer.dots);
      const [from, to] = [view.project(marker.from), view.project(marker.to)];
      const stretch = Math.min(TAIL_MS / marker.glideMs, TAIL_MAX_PX / distance(from, to));
      if (marker.isMoving(now)) addLine(layer.tails, at, { x: at.x + (from.x - to.x) * stretch, y: at.y + (from.y - to.y) * stretch });
    }
    for (const [hue, { dots, tails }] of layers) {
      this.#stroke(tails, this.#shade(hue, 0.3), radius);
      this.#fill(dots, this.#shade(hue));
    }
    if (this.objects.length <= LABELS_MAX) {
      for (const { id, at } of this.objects) if (id !== selected?.id) this.#label(id, at, -radius - 5, this.#theme.soft);
    }
    return isMoving;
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
    for (const drawn of this.nodes) if (replicas.some(({ nodeId }) => nodeId === drawn.node.nodeId)) addLine(lines, at, drawn.at);
    this.#stroke(lines, this.#theme.soft, 1, [3, 5]);
    this.#fill(disc(at, 4), this.#theme.text);
    this.#stroke(disc(at, 9), this.#theme.text, 1.5);
    this.#label(selected.id, at, -15, this.#theme.text, 600);
  }

  /** @param {DrawnNode} drawn @param {boolean} isLabelled */
  #drawNode({ node, at }, isLabelled) {
    const { back, alert } = this.#theme, { x, y } = at, reach = NODE_RADIUS_PX + 4;
    const isDown = ["dead", "stopping", "killed"].includes(node.state), colour = isDown ? alert : this.#colour(node.group);
    const target = this.#scene.topology.world?.cells.find(({ group }) => group === node.cell);
    if (target && !isDown) this.#stroke(addLine(new Path2D(), at, this.#scene.view.toScreen(target.site)), colour, 1.5, [6, 5]);
    const diamond = [{ x, y: y - reach }, { x: x + reach, y }, { x, y: y + reach }, { x: x - reach, y }];
    const shape = node.role === "super-peer" ? polygon(diamond) : disc(at, NODE_RADIUS_PX);
    this.#stroke(shape, back, 7);
    this.#fill(shape, node.state === "alive" || node.state === "leaving" ? colour : back);
    this.#stroke(shape, colour, 2);
    if (isDown) this.#stroke(cross(at, 3.5, 3.5), alert, 2);
    if (node.state === "leaving" || node.state === "starting") this.#stroke(disc(at, reach + 3), colour, 1.5, [3, 4]);
    if (isLabelled) this.#label(node.name, at, reach + 15, isDown ? alert : undefined);
  }

  /** @param {World} world */
  #drawSites(world) {
    for (const { group, site, members, capacity } of world.cells) {
      const at = this.#scene.view.toScreen(site);
      if (this.nodes.every((drawn) => distance(drawn.at, at) > NODE_RADIUS_PX)) this.#stroke(cross(at, 5, 0), this.#theme.text, 1);
      // The count of a group that does not respond is out of date.
      const isUnreachable = this.#isUnreachable(world, group), label = isUnreachable ? group : `${group} ${members}/${capacity}`;
      if (world.cells.length <= LABELS_MAX || this.#scene.view.zoom > 2) this.#label(label, at, 44, this.#colour(group), 600);
      if (isUnreachable) this.#label("does not respond", at, 60, this.#theme.alert, 600);
    }
  }
}

/** @type {(path: Path2D, from: Point, to: Point) => Path2D} */
function addLine(path, from, to) {
  path.moveTo(from.x, from.y);
  path.lineTo(to.x, to.y);
  return path;
}

/** @type {(centre: Point, radius: number, path?: Path2D) => Path2D} */
function disc({ x, y }, radius, path = new Path2D()) {
  path.moveTo(x + radius, y);
  path.arc(x, y, radius, 0, TURN);
  return path;
}

/** @type {(corners: Point[]) => Path2D} */
function polygon(corners) {
  const path = new Path2D();
  for (const { x, y } of corners) path.lineTo(x, y);
  path.closePath();
  return path;
}

/** Returns two lines at a right angle, one of which reaches (dx, dy) from the centre. @type {(centre: Point, dx: number, dy: number) => Path2D} */
function cross({ x, y }, dx, dy) {
  const first = addLine(new Path2D(), { x: x - dx, y: y - dy }, { x: x + dx, y: y + dy });
  return addLine(first, { x: x + dy, y: y - dx }, { x: x - dy, y: y + dx });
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
