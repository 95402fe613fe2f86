// The parts of the REST API and of the watch protocol that the console uses, and its own shared types.

interface Point { x: number; y: number }
interface Position extends Point { z?: number }
interface Box { minX: number; minY: number; maxX: number; maxY: number }
interface Size { width: number; height: number }
interface Space extends Size { kind: "plane" | "earth"; minX: number; minY: number }
interface Around { objectId: string; radius: number }

/** `GET /nomad/v1/whoami`. */
interface Identity { subject: string; grants: string[] }

/** `GET /nomad/v1/world`. */
interface World {
  world: Space;
  nodeId: string;
  cells: Cell[];
  lost: { group: string; site: Point }[];
  groups: { name: string; state: string; slots: number; unreachableSince: number | null }[];
}

interface Cell {
  group: string;
  label: string | null;
  plan: { share: number; pinned: boolean } | null;
  load: { objects: number; bytes: number; operations: number; misplaced: number; ratio: number | null } | null;
  superPeer: string | null;
  members: number;
  capacity: number;
  site: Point;
  corners: Point[];
  neighbours: string[];
  nodes: Member[] | null;
}

interface Member {
  nodeId: string;
  name: string | null;
  zone: string | null;
  role: string;
  state: string;
  position: Point;
  cell: string | null;
}

/** `GET /nomad/v1/world/density`. */
interface Density {
  cells: number;
  pageSize: number;
  groups: { group: string; objects: number; squares: [number, number][] }[];
}

/** `GET /nomad/v1/within`. */
interface Sample { items: { id: string; version: string; position: Point; distance?: number }[]; next: string | null; complete: boolean }

/** `GET /nomad/v1/intersects?format=geojson`. */
interface ShapePage { features: { id: string; geometry: GeoJsonGeometry; properties: { radius?: number } }[]; complete: boolean }
interface GeoJsonGeometry { type: string; coordinates?: Coordinates; geometries?: GeoJsonGeometry[]; longSides?: string }
type Coordinates = unknown[];
/** The rings of polygons, or lines and points. */
interface Outline { isArea: boolean; lines: Point[][] }

/** `GET /nomad/v1/objects/{id}/location`. */
interface ObjectLocation {
  home: { group: string } | null;
  onItsWay: { from: string; to: string } | null;
  replicas: { nodeId: string; state: string; version: string | null }[];
}

/** `GET /nomad/v1/triggers/{name}/recent`. */
interface RecentEvents { events: TriggerEvent[]; next: number; missing: string[] }

interface TriggerEvent {
  id: string;
  trigger: string;
  kind: string;
  subject: string;
  fence?: string;
  cause: string;
  time: number;
  count?: number;
  position?: Point;
  fields?: Record<string, unknown>;
  fieldsTruncated?: boolean;
}

/** `GET /nomad/demo/nodes`. */
interface Demo { nodes: DemoNode[]; canAddGroup: boolean; hasCrowd: boolean }

interface DemoNode {
  name: string;
  nodeId: string;
  url: string;
  position: Point;
  state: "running" | "stopping" | "killed" | "starting";
  error: string | null;
}

interface WatchEvent {
  kind: string;
  watch?: number;
  id?: string;
  object?: { version?: string; position?: Position; positionTime?: number; value?: string; contentType?: string };
  missing?: string[];
  code?: string;
  message?: string;
  valueOmitted?: boolean;
}

/** A node as the map shows it. In the demo, `state` may also be that of its `DemoNode`. */
interface MapNode extends Member {
  name: string;
  group: string;
  demo: DemoNode | undefined;
}

/** `GET /nomad/v1/objects`. */
interface Listing { items: { id: string; size: number; ttl: number }[]; next: string | null; warnings?: string[] }

/** `POST /nomad/v1/batch`. */
interface OperationResult { status: number; detail?: string; field?: string; warnings?: string[]; object?: StoredObject }

interface StoredObject {
  id: string;
  value: string;
  version: string;
  ttl: number;
  lastModified: number;
  contentType?: string | null;
  position?: Position;
  positionTime?: number;
}

/** `GET /nomad/v1/history`. */
interface HistoryPage { items: Fix[]; next: number | null; dropped: number }
interface Fix extends Point { time: number; fields?: { accuracy?: number } }

/** Both ends are included. */
interface TimeRange { from: number; to: number }

/** `GET /nomad/v1/history/trips` and `GET /nomad/v1/history/visits`. */
interface SearchPage<T> { items: T[]; next: string | null }
interface Trip {
  id: string; kind: "trip" | "stop" | "gap"; start: number; end: number; first: Point; last: Point;
  distance: number; maxSpeed: number; straightDistance: number; cutAtStart: boolean; cutAtEnd: boolean;
}
/** `GET /nomad/v1/history/trips/totals`, by object. */
interface TripTotal {
  id: string; distance: number; straightDistance: number; maxSpeed: number;
  trips: number; tripMs: number; stops: number; stopMs: number; gapMs: number;
}
interface Visit { id: string; start: number; end: number; cutAtStart: boolean; cutAtEnd: boolean }

/** `GET /nomad/v1/history/rules` and `GET /nomad/v1/triggers`. */
interface Rule { name: string; subjects: string; retention: string; ready: boolean; missing: string[]; waiting: number; lagMs: number }
interface HistoryRule extends Rule { error?: string }

interface DeviceProblems { items: { id: string; time: number; status: number; detail: string }[]; more: boolean; missing: string[] }

interface Trigger extends Rule {
  fences: string;
  pairBy?: string;
  fields?: string[];
  fenceCount: number;
  invalidFenceCount: number;
  invalidFences: { id: string; reason: string }[];
  kinds: string[];
  where?: string;
  until?: string;
  hours?: string;
  timeZone?: string;
  webhookHeaderNames?: string[];
  dwellMs: number;
  silentMs?: number;
  webhook?: string;
  webhookError?: string;
  stuckCount?: number;
  stuck?: { subject: string; event: string; status: number; attempts: number }[];
}

/** `GET /nomad/v1/groups`. */
interface Group {
  name: string;
  label: string | null;
  state: string;
  imported?: number;
  superPeer: string | null;
  memberCount: number;
  nodes: GroupMember[];
  load: Cell["load"];
  criticalZones: string[] | null;
  unreachableSince: number | null;
}

interface GroupMember { node: string; zone: string | null; rest: string; state?: string }

/** `GET /nomad/v1/nodes`. */
interface NodeReports { items: NodeReport[]; missing: string[]; latencyBoundsUs: number[] }

interface NodeReport {
  nodeId: string;
  group: string;
  version: string;
  uptimeMs: number;
  ready: boolean;
  problems: string[];
  tolerates: number;
  change: { joining: number; leaving: number; copying: number } | null;
  requests: number;
  latencyCounts: number[];
  storeWrites: number;
  diskBytes: number;
  freeBytes: number | null;
  residentBytes: number;
  underReplicatedObjects: number | null;
}

/** `GET /nomad/v1/balance`. */
interface Balance { state: string; reason: string }

/** What the node writes into the page. */
interface Settings { demoOrigins: string[]; tileUrl: string; tileCredit: string }

/** `map/earth.json`. A line is the differences of x and y from each point to the next, the first from 0, 0. */
interface EarthOutlines { stepsPerDegree: number; land: number[][]; borders: number[][]; countries: (Point & { name: string; width: number })[] }

/** Any object of a GeoJSON file. */
interface GeoJsonDocument extends GeoJsonGeometry {
  id?: unknown;
  geometry?: GeoJsonGeometry | null;
  properties?: Record<string, unknown> | null;
  features?: GeoJsonDocument[];
}

/** What a tool draws on the map. The active handle is filled, and has the label. */
interface Sketch { lines?: Point[][]; isArea?: boolean; handles?: Point[]; active?: Point; label?: string }

/** Takes the pixels of a drag. */
interface Drag { move(pixel: Point): void; cancel?(): void }

/** Not all browsers have it. */
interface JSON { rawJSON?(text: string): unknown }
