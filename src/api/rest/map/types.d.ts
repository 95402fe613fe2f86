// The parts of the REST API and of the watch protocol that the map uses.

interface Point { x: number; y: number }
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
  load: { objects: number; bytes: number; operations: number; ratio: number | null } | null;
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
interface Sample { items: { id: string; version: string; position: Point }[]; next: string | null }

/** `GET /nomad/v1/intersects?format=geojson`. */
interface ShapePage { features: { id: string; geometry: GeoJsonGeometry; properties: { radius?: number } }[] }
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
interface RecentEvents { events: TriggerEvent[]; next: number }
interface TriggerEvent { id: string; kind: string; subject: string; fence?: string; cause: string; position?: Point }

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
  object?: { version?: string; position?: Point; value?: string; contentType?: string };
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
