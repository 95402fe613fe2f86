// The page that follows one object, for a link such as /nomad/follow#id=van:7&token=TOKEN&to=2.35,48.86.

import { nodeTime } from "../clock.js";
import { byId, setShown, showText } from "../dom.js";
import { formatAge } from "../format.js";
import { boxIn, continuous, distanceIn, formatDistance, isEarth } from "../geometry.js";
import { SketchMap } from "../map/sketch-map.js";
import { Follower } from "./follower.js";
import { parseLink, parsePoint } from "./link.js";

/** The scale of streets: the metres of a pixel. */
const STREET_PIXEL_M = 2.5;
/** For an object that would cross more pixels in a second, the map zooms out. */
const SPEED_MAX_PX = 40;
/** The highest speed counts for this long, so that the scale does not change at each stop. */
const PEAK_MS = 60_000;
/** On a plane, the map shows this fraction of the world's side instead. */
const PLANE_FRACTION = 0.125;
/** To show the destination too, the map zooms out by up to this factor. */
const ZOOM_OUT_MAX = 5;
/** Keeps both pins away from the buttons. */
const CLEARANCE = 0.75;
/** An older position is not called live. */
const STALE_MS = 120_000;

const TEXTS = {
  connecting: { title: "Connecting…", advice: "", className: "" },
  live: { title: "Live position", advice: "", className: "live" },
  stale: { title: "Last known position", advice: "", className: "warn" },
  lost: { title: "The connection is lost", advice: "Reconnecting…", className: "warn" },
  absent: { title: "There is nothing to follow", advice: "The tracking has not begun, or it has ended. This page updates itself.", className: "" },
  unplaced: { title: "There is no position yet", advice: "This page updates itself.", className: "" },
  unknown: { title: "The position is not available at the moment", advice: "This page updates itself.", className: "warn" },
  expired: { title: "This link has expired", advice: "Ask its sender for a new one.", className: "" },
  invalid: { title: "This link is not valid", advice: "Check that you have opened all of it, or ask its sender for a new one.", className: "" },
};

/** @param {keyof typeof TEXTS} state */
function showState(state) {
  const { title, advice, className } = TEXTS[state];
  showText("state", title);
  showText("advice", advice);
  byId("state", HTMLElement).className = className;
}

class FollowPage {
  /** @type {SketchMap | undefined} It needs the world, which the follower learns first. */
  #map;
  /** @type {Point | null} */
  #destination = null;
  #isFollowing = true;
  #peak = { speed: 0, at: 0 };
  #link;
  #follower;

  /** @param {import("./link.js").Link} link */
  constructor(link) {
    this.#link = link;
    this.#follower = new Follower(link, () => {
      this.#showTexts();
      this.#map?.redraw();
    });
    this.#follower.connect();
    setInterval(() => this.#showTexts(), 1000);
  }

  /** @param {Space} space */
  #createMap(space) {
    const { to } = this.#link, settings = JSON.parse(decodeURIComponent(document.body.dataset.settings ?? ""));
    this.#destination = parsePoint(to, space);
    if (to && !this.#destination) showText("map-error", `The link's destination "${to.slice(0, 40)}" is not a position. It must be ${isEarth(space) ? "longitude,latitude" : "x,y"}.`);
    return new SketchMap("", { space, settings }, { drawing: (now) => this.#frame(now), onGesture: () => this.#setFollowing(false), onFit: () => this.#setFollowing(true) });
  }

  /** @param {boolean} isFollowing */
  #setFollowing(isFollowing) {
    this.#isFollowing = isFollowing;
    setShown("fit", !isFollowing);
  }

  #showTexts() {
    const { state, space, marker, positionTime = nodeTime() } = this.#follower;
    if (space) this.#map ??= this.#createMap(space);
    const destination = this.#destination;
    showState(state === "live" && nodeTime() - positionTime > STALE_MS ? "stale" : state);
    setShown("stage", marker !== null);
    showText("age", marker ? `Updated ${formatAge(positionTime)}` : "");
    showText("distance", space && marker && destination ? `${formatDistance(space, distanceIn(space, marker.to, destination))} from the destination` : "");
  }

  /** @param {number} now @returns {import("../map/sketch-map.js").Drawing} */
  #frame(now) {
    const { marker, state, speed } = this.#follower, view = this.#map?.view, destination = this.#destination;
    if (!marker || !view) return { lines: [], pins: [] };
    const at = marker.at(now), isMoving = marker.isMoving(now);
    if (speed >= this.#peak.speed || now - this.#peak.at > PEAK_MS) this.#peak = { speed, at: now };
    if (this.#isFollowing) aim(view, at, destination, this.#peak.speed);
    /** @type {import("../map/sketch-map.js").Pin} */
    const pin = { at, colour: state === "live" ? "link" : "soft", radius: 10, label: this.#link.id };
    if (!destination) return { lines: [], pins: [pin], isMoving };
    return {
      lines: [{ points: continuous(view.world, [at, destination]), colour: "soft", width: 2, isDashed: true }],
      pins: [{ at: destination, colour: "alert", radius: 7, label: "Destination" }, pin],
      isMoving,
    };
  }
}

/** Shows the object at the scale of streets, with the destination if that is near. @param {import("../map/view.js").View} view @param {Point} at @param {Point | null} destination @param {number} speed */
function aim(view, at, destination, speed) {
  view.moveTo(at);
  const streetZoom = isEarth(view.world) ? view.zoom * view.pixelLength(view.centre.y) / Math.max(STREET_PIXEL_M, speed / SPEED_MAX_PX) : 1 / PLANE_FRACTION;
  if (destination) view.fit(boxIn(view.world, [at, destination]));
  if (destination && view.zoom * ZOOM_OUT_MAX >= streetZoom) return view.zoomBy(Math.min(streetZoom / view.zoom, CLEARANCE));
  view.moveTo(at);
  view.zoomBy(streetZoom / view.zoom);
}

// The token stays in the address: the customer reloads the page, or opens the link again.
const link = parseLink(location.hash);
if (link) new FollowPage(link);
else showState("invalid");
addEventListener("hashchange", () => location.reload());
