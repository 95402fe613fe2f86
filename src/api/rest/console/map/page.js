// The map: connects the view, the layers, the tools and the panel.

import { navigate, parameter, remember } from "../address.js";
import { actionOf } from "../demo.js";
import { byId, input, log, onAction, onClick, onSubmit, restrict, setShown, showText } from "../dom.js";
import { counted, parsePrefix, prefixOf } from "../format.js";
import { boundsOf, formatPoint, isEarth } from "../geometry.js";
import { boundOf } from "../grants.js";
import { POLL_MS, SLOW_POLL_MS } from "../session.js";
import { penOf } from "./canvas.js";
import { Painter } from "./draw.js";
import { FenceEditor } from "./fence-editor.js";
import { ZOOM_STEP, attachKeys, attachPointer } from "./gestures.js";
import { HIT_RADIUS_PX, Inspector } from "./inspector.js";
import { ObjectLayer, totalOf } from "./objects.js";
import { showGroups, showPrefixes, showSuggestions } from "./panel.js";
import { Probe } from "./probe.js";
import { ShapeLayer } from "./shapes.js";
import { TriggerLayer } from "./triggers.js";
import { View, distance } from "./view.js";
import { Visitors, questionInAddress } from "./visitors.js";

/** The minimum time between two updates of the panel, and of the watched box. */
const THROTTLE_MS = 150;
/** Browsers limit how often a page may change its address. */
const ADDRESS_THROTTLE_MS = 400;
/** A search zooms in at least this far, on a plane and on Earth. */
const SEARCH_ZOOM = { plane: 4, earth: 40 };
const SUGGESTIONS_MAX = 8;
/** The map zooms in on a track or a fence that takes a smaller part of its width and height. */
const SUBJECT_FILL_MIN = 0.25;

/**
 * Returns a function that runs `action` soon, once for any number of calls.
 * @param {() => void} action @param {(run: () => void) => void} schedule
 */
function coalesced(action, schedule = (run) => setTimeout(run, THROTTLE_MS)) {
  let isScheduled = false;
  return () => {
    if (isScheduled) return;
    isScheduled = true;
    schedule(() => {
      isScheduled = false;
      action();
    });
  };
}

/** The map is the scene that the painter draws. */
export class MapPage {
  view = new View();
  shapes = new ShapeLayer();
  triggers = new TriggerLayer();
  #canvas = byId("map", HTMLCanvasElement);
  #isShown = false;
  /** Whether the view is to be fitted to the objects on Earth, as soon as there are any. */
  #wantsFit = true;
  /** @type {Point | null} */
  #pointer = null;
  /** What the list of changes last reported about the watch. */
  #logged;
  #demo;
  #painter;
  #pollNow;
  #syncWatch = coalesced(() => this.objects.sync());
  #updatePanel = coalesced(() => this.#isShown && this.#showPanel());
  #rememberView = coalesced(() => remember({ at: String(this.view) }), (run) => setTimeout(run, ADDRESS_THROTTLE_MS));
  /** @type {() => void} */
  #redraw = coalesced(() => this.#isShown && this.#drawFrame(), requestAnimationFrame);

  refresh = () => {
    this.#redraw();
    this.#updatePanel();
  };

  /** @param {import("../session.js").Session} session @param {import("../demo.js").DemoControls} demo @param {import("../objects/editor.js").ObjectEditor} editor */
  constructor(session, demo, editor) {
    this.session = session;
    this.topology = session.topology;
    this.#demo = demo;
    this.#logged = { origin: session.connection.origin, missing: "" };
    this.view.world = session.space;
    this.view.fit();
    this.objects = new ObjectLayer(session.connection, this.view, this.refresh);
    this.objects.bound = session.identity && boundOf(session.identity);
    this.inspector = new Inspector(this, editor);
    this.fence = new FenceEditor(this);
    this.probe = new Probe(this);
    this.visitors = new Visitors(this);
    this.#painter = new Painter(penOf("map"), this, this.#redraw);
    if (isEarth(session.space)) this.#painter.baseMap.streets.offer(session.settings);
    this.#pollNow = session.poll(SLOW_POLL_MS, () => this.#isShown && this.#pollObjects());
    session.poll(SLOW_POLL_MS, () => this.#isShown && this.selected?.poll());
    session.poll(POLL_MS, () => this.#isShown && this.triggers.poll(session.connection));
    this.#attachSession();
    this.#attachCanvas();
    this.#attachPanel();
  }

  /** @returns {import("./selection.js").SelectedObject | null} */
  get selected() {
    return this.inspector.selected;
  }

  get coloursPrefixes() {
    return input("colour").checked;
  }

  get showsGroups() {
    return input("show-groups").checked;
  }

  /** @returns {Sketch[]} */
  get sketches() {
    return [this.inspector.hiddenShape, this.inspector.track.sketch, this.inspector.sketch, this.probe.sketch, this.fence.sketch()];
  }

  /** What takes the clicks instead of the selection. */
  get #tool() {
    return this.fence.kind ? this.fence : this.probe.isOpen ? this.probe : this.inspector.isPlacing ? this.inspector : null;
  }

  /** Applies the address. @param {boolean} isShown */
  show(isShown) {
    this.#isShown = isShown;
    this.#setPaused(false);
    if (!isShown) return;
    this.#measure();
    const prefix = input("prefix").value = parameter("prefix"), where = input("where").value = parameter("where");
    if (prefix !== this.objects.prefix || where !== this.objects.where) {
      this.objects.filter(prefix, where);
      this.shapes.clear();
    }
    setShown("filtered", this.objects.isFiltered);
    input("colour").checked = (parameter("colour") || (isEarth(this.view.world) ? "prefix" : "cell")) === "prefix";
    input("show-groups").checked = (parameter("groups") || (isEarth(this.view.world) ? "off" : "on")) === "on";
    const hasPlace = this.view.restore(parameter("at"));
    if (hasPlace) this.#wantsFit = false;
    // A selection closes the visits, and so removes them from the address.
    const visits = questionInAddress();
    if (!hasPlace || parameter("id") !== (this.selected?.id ?? "")) this.inspector.select({ id: parameter("id"), follows: !hasPlace });
    this.visitors.restore(visits);
    this.triggers.relist();
    this.#pollNow();
  }

  /** Fits the view to a line or an outline, unless it shows all of that at a useful size. @param {Point[]} points */
  bringIntoView(points) {
    const { view } = this, { width, height } = view.screen, { minX, minY, maxX, maxY } = boundsOf(points.map(view.toScreen));
    const isInView = minX > 0 && minY > 0 && maxX < width && maxY < height;
    if (!isInView || Math.max((maxX - minX) / width, (maxY - minY) / height) < SUBJECT_FILL_MIN) view.fit(boundsOf(points));
    this.#onGesture(true);
  }

  #drawFrame() {
    const { view, inspector } = this, now = performance.now(), followed = inspector.following !== "off" && this.selected?.marker;
    if (followed && (inspector.following === "pending" || distance(view.toScreen(view.centre), view.toScreen(followed.at(now))) > 0.01)) {
      if (inspector.following === "pending") view.zoom = Math.max(view.zoom, SEARCH_ZOOM[view.world.kind]);
      inspector.following = "on";
      view.moveTo(followed.at(now));
      this.#onGesture(false);
    }
    if (this.#painter.draw(now)) this.#redraw();
  }

  /** @param {boolean} isPan */
  #onGesture(isPan) {
    if (isPan) this.inspector.following = "off";
    this.#wantsFit = false;
    this.#rememberView();
    this.#syncWatch();
    this.#redraw();
  }

  /** Shows the whole plane, or the objects and shapes on Earth. */
  async #fit() {
    this.view.fit(isEarth(this.view.world) ? await this.objects.extent() : undefined);
    this.#onGesture(true);
  }

  async #pollObjects() {
    const extent = this.#wantsFit && isEarth(this.view.world) && await this.objects.extent();
    if (extent && this.#wantsFit) {
      this.#wantsFit = false;
      this.view.fit(extent);
      this.#syncWatch();
    }
    await this.objects.poll();
    await this.shapes.poll(this.objects, this.view);
  }

  /** @param {boolean} isPaused */
  #setPaused(isPaused) {
    this.session.isPaused = isPaused;
    showText("pause", isPaused ? "Resume" : "Pause");
    this.#restartWatches();
  }

  #restartWatches() {
    const isIdle = this.session.isIdle || !this.#isShown;
    this.objects.restart(isIdle);
    if (isIdle) this.selected?.stop();
    else this.selected?.start();
  }

  #showPanel() {
    const { session, topology, objects, shapes } = this, { origin } = session.connection, missing = topology.namesOf(objects.missing);
    const via = topology.demoNodes.find(({ url }) => url === origin)?.name ?? topology.nameOf(topology.world?.nodeId ?? "");
    if (objects.isLive) {
      if (origin !== this.#logged.origin) log("events", `the map continues through ${via}`);
      if (missing !== this.#logged.missing) log("events", missing ? `the watch is degraded: ${missing} missing` : "the watch has recovered");
      this.#logged = { origin, missing };
    }
    const watchState = !objects.isLive ? "connecting" : missing ? "degraded" : "live";
    const state = session.isPaused ? "paused" : objects.fallback && !session.error ? objects.markers.size > 0 ? "sample" : "density" : watchState;
    showText("status", state);
    byId("status", HTMLElement).className = `badge ${state}`;
    showText("trouble", `${objects.fallback || (missing && `Changes from ${missing} may be late.`)}\n${shapes.trouble}`.trim());
    const total = totalOf(objects.density), isKnown = objects.fallback ? total > 0 : objects.isLive || objects.markers.size > 0;
    const count = !isKnown ? "Objects not known yet" : objects.fallback ? counted(total, "object") : `${counted(objects.markers.size, "object")} in view`;
    const shapeCount = shapes.shown.length > 0 ? `${shapes.hasMore ? "the first " : ""}${counted(shapes.shown.length, "shape")}, ` : "";
    showText("summary", `${count}, ${shapeCount}${counted(topology.nodes().length, "node")}, ${counted(topology.world?.cells.length ?? 0, "group")}, via ${via}`);
    showGroups(topology);
    showPrefixes(this.coloursPrefixes ? [...objects.markers.keys()].map(prefixOf) : [], topology);
    this.inspector.show();
    this.#showHover();
  }

  /** Returns the nearest node or object at a pixel, else the shape. @param {Point} pixel @returns {{node?: MapNode, id?: string}} */
  #hitTest(pixel) {
    /** @type {<T extends {at: Point}>(drawn: T[]) => T | undefined} */
    const nearest = (drawn) => drawn.filter(({ at }) => distance(at, pixel) < HIT_RADIUS_PX).sort((a, b) => distance(a.at, pixel) - distance(b.at, pixel))[0];
    return nearest(this.#painter.nodes) ?? nearest(this.#painter.objects) ?? { id: this.#painter.shapeAt(pixel) };
  }

  #showHover() {
    const { view } = this, pointer = this.#pointer, { node, id = "" } = pointer && !this.#tool ? this.#hitTest(pointer) : {}, action = actionOf(node?.demo);
    const text = node ? `${node.name}: ${node.role}, ${node.state}${action ? `. Click to ${action} it.` : ""}` : id;
    showText("hover", text || (pointer && isEarth(view.world) ? formatPoint(view.world, view.positionAt(pointer)) : ""));
    this.#canvas.className = this.#tool ? "tool" : text ? "hit" : "";
  }

  /** @param {Point} pixel */
  #click(pixel) {
    if (this.#tool) return this.#tool.click(pixel);
    const { node, id } = this.#hitTest(pixel);
    if (node) this.#clickNode(node.nodeId);
    else this.inspector.select(id || !this.showsGroups ? { id } : { nodeOrGroup: this.topology.cellAt(this.view.toWorld(pixel))?.group });
  }

  /** In the demo, kills or restarts a node. Elsewhere, shows its details. @param {string} nodeId */
  #clickNode(nodeId) {
    if (!this.#demo.toggle(nodeId)) this.inspector.select({ nodeOrGroup: nodeId });
  }

  #closeTools() {
    this.fence.close();
    this.probe.close();
    this.inspector.select({});
  }

  #attachSession() {
    const { session } = this;
    session.addEventListener("change", this.refresh);
    session.addEventListener("written", this.#pollNow);
    session.addEventListener("socket", () => this.#restartWatches());
    session.addEventListener("refused", () => this.show(false));
    document.addEventListener("visibilitychange", () => this.#restartWatches());
  }

  #attachCanvas() {
    const canvas = this.#canvas, { view } = this;
    /** @type {import("./gestures.js").GestureHandlers} */
    const handlers = {
      onChange: (isPan) => this.#onGesture(isPan),
      onClick: (pixel) => this.#click(pixel),
      onFit: () => void this.#fit(),
      grab: (pixel, isTouch) => this.fence.grab(pixel) ?? this.inspector.grab(pixel, isTouch),
      onHover: (pixel) => {
        this.#pointer = pixel;
        this.#showHover();
      },
    };
    attachPointer(canvas, view, handlers);
    attachKeys(canvas, view, handlers);
    onClick("fit", handlers.onFit);
    for (const [id, factor] of Object.entries({ "zoom-in": ZOOM_STEP, "zoom-out": 1 / ZOOM_STEP })) {
      onClick(id, () => {
        view.zoomBy(factor);
        this.#onGesture(false);
      });
    }
    new ResizeObserver(() => this.#measure()).observe(canvas);
  }

  #measure() {
    const { clientWidth: width, clientHeight: height } = this.#canvas;
    if (width * height > 0) this.view.screen = { width, height };
    this.#syncWatch();
    this.#redraw();
  }

  /** @param {string} prefix @param {string} where */
  #filter(prefix, where) {
    navigate({ prefix, where, at: parameter("at") && String(this.view) });
  }

  /** Selects an object, or shows all that a pattern such as `van:*` matches. @param {string} typed */
  async #find(typed) {
    const isListed = this.objects.markers.has(typed), id = isListed ? typed : typed.trim();
    if (isListed || !id.endsWith("*")) return this.inspector.select({ id, follows: true });
    this.inspector.select({});
    this.#filter(parsePrefix(id), "");
    await this.#fit();
  }

  #attachPanel() {
    const search = input("search"), denial = this.session.denial("write");
    const tools = {
      "draw-polygon": () => this.fence.begin("polygon"),
      "draw-circle": () => this.fence.begin("circle"),
      "ask": () => this.probe.begin(),
      "ask-visitors": () => this.visitors.openDrawing("polygon"),
    };
    for (const [id, begin] of Object.entries(tools)) {
      onClick(id, () => {
        this.#closeTools();
        this.#wantsFit = false;
        begin();
        this.#canvas.focus();
      });
    }
    showText("tools-denied", restrict({ "draw-polygon": denial, "draw-circle": denial, "ask": this.session.denial("read"), "ask-visitors": this.session.denial("history") }));
    onClick("pause", () => this.#setPaused(!this.session.isPaused));
    for (const id of ["colour", "show-groups"]) {
      onClick(id, () => {
        remember({ colour: this.coloursPrefixes ? "prefix" : "cell", groups: this.showsGroups ? "on" : "off" });
        this.refresh();
      });
    }
    onAction("groups", "node", (nodeId) => this.#clickNode(nodeId));
    onSubmit("find", () => void this.#find(search.value));
    onSubmit("filter", () => this.#filter(parsePrefix(input("prefix").value), input("where").value.trim()));
    onClick("unfilter", () => this.#filter("", ""));
    onAction("tour", "find", (id) => this.#find(id));
    search.addEventListener("input", () => {
      showSuggestions([...this.objects.markers.keys()].filter((id) => id.startsWith(parsePrefix(search.value))).sort().slice(0, SUGGESTIONS_MAX));
    });
    document.addEventListener("keydown", (event) => {
      if (!this.#isShown || document.querySelector("dialog[open]")) return;
      if (event.key === "Escape") this.#closeTools();
      if (event.key !== "/" || event.target instanceof HTMLInputElement) return;
      event.preventDefault();
      search.select();
      search.focus();
    });
  }
}
