// Every export, with its options and members. It passes by type-checking.

import {
  Client, EditRefused, Invalid, NomadError, NotDone, NotFound, OutcomeUnknown, PermissionDenied, Point, PreconditionFailed,
  Unauthenticated, Unavailable,
} from "nomad-store";
import type {
  Area, Around, CallOptions, Condition, CountOptions, Entry, EventKind, Hit, Identity, IncrementOptions, ListedObject, ListOptions,
  Mode, ModeOptions, MoveOptions, NearbyOptions, ObjectEventKind, Operation, OperationResult, Position, PositionStream, PutOptions,
  QueryOptions, RefusedMove, Settings, StoredObject, Value, View, ViewOptions, Watch, WatchEvent, WatchOptions, World,
} from "nomad-store";

type Optional<T> = T | undefined;

export const modes: Mode[] = ["safe", "fast"];
export const values: Value[] = [new Uint8Array(), "text", 1, true, null, {}];
export const positions: Position[] = [[1, 2], [1, 2, 3], { x: 1, y: 2, z: 3 }, { lon: 1, lat: 2, z: 3 }, new Point(1, 2, 3)];
export const areas: Area[] = [{ box: [0, 0, 1, 1] }, { circle: [1, 2], radius: 1 }, { polygon: positions }, { geoJson: {} }, { fence: "id" }];
export const around: Around = { around: "id", radius: 1 };
export const kinds: ObjectEventKind[] = ["put", "move", "delete", "expire", "enter", "exit", "inside"];
export const allKinds: EventKind[] = [...kinds, "snapshotEnd", "gap", "degraded", "recovered", "disconnected"];

export const settings: Settings[] = [
  { mode: "fast", timeoutMs: 1, attemptTimeoutMs: 1, resendWindowMs: 1, discover: true, pipeline: true, token: "token", ca: "PEM" },
  { token: () => "token" },
  { token: async () => "token" },
];
export const call: CallOptions = { timeoutMs: 1 };
export const mode: ModeOptions = { timeoutMs: 1, mode: "fast" };
export const condition: Condition = { ifVersion: "version", mustExist: true, mustNotExist: true };
export const put: PutOptions = { contentType: "a/b", ttl: 1, position: [1, 2], ifVersion: "version", mustExist: true, mustNotExist: true };
export const increment: IncrementOptions = { by: 1n, pointer: "/a", min: 0, max: 1n, ttl: 1, ifVersion: "version", mustExist: true };
export const move: MoveOptions = { mode: "live", ttl: 1, upsert: true, timeoutMs: 1 };
export const list: ListOptions = { prefix: "a", pageSize: 1, timeoutMs: 1 };
export const count: CountOptions = { prefix: "a", mode: "fast", timeoutMs: 1 };
export const query: QueryOptions = { prefix: "a", pageSize: 1, limit: 1, values: true, mode: "fast", timeoutMs: 1 };
export const nearby: NearbyOptions = { radius: 1, prefix: "a", pageSize: 1, limit: 1, values: true, mode: "fast", timeoutMs: 1 };
export const view: ViewOptions = { ids: ["id"], area: around, prefix: "a", values: true, maxHz: 1, margin: 0.1, timeoutMs: 1 };
export const watch: WatchOptions = { ...view, area: { fence: "id" }, snapshot: true, kinds, dwellMs: 1 };
export const operations: Operation[] = [
  { op: "get", id: "id" },
  { op: "check", id: "id", ifVersion: "version", mustExist: true, mustNotExist: true },
  { op: "delete", id: "id" },
  { op: "put", id: "id", value: "text", contentType: "a/b", ttl: 1, position: [1, 2] },
  { op: "increment", id: "id", by: 1, pointer: "/a", min: 0, max: 1, ttl: 1 },
  { op: "patch", id: "id", patch: {}, ttl: 1 },
  { op: "touch", id: "id", ttl: 1 },
];

export async function calls(area: Area): Promise<void> {
  const store = new Client(["localhost:8080"], settings[0]);
  await store.get("id", mode) satisfies Optional<StoredObject>;
  await store.put("id", "text", { ...put, mode: "fast", timeoutMs: 1 }) satisfies string;
  await store.delete("id", { ifVersion: "version", mode: "fast", timeoutMs: 1 }) satisfies boolean;
  await store.increment("id") satisfies number;
  await store.increment("id", { ...increment, by: 1n, timeoutMs: 1 }) satisfies bigint;
  await store.patch("id", {}, { ifVersion: "version", ttl: 1, timeoutMs: 1 }) satisfies string;
  await store.touch("id", 1, { ifVersion: "version", timeoutMs: 1 }) satisfies string;
  await store.update("id", async (old: Optional<StoredObject>) => old?.value ?? "text", call) satisfies string;
  await store.batch(operations, mode) satisfies OperationResult[];
  await store.transaction(operations, call) satisfies OperationResult[];
  await store.move("id", [1, 2], move);
  store.list(list) satisfies AsyncGenerator<ListedObject, void>;
  store.nearby("id", nearby) satisfies AsyncGenerator<Hit, void>;
  store.nearby([1, 2]) satisfies AsyncGenerator<Hit, void>;
  store.within(area, query) satisfies AsyncGenerator<Hit, void>;
  await store.count(area, count) satisfies number;
  store.watch(watch) satisfies Watch;
  await store.view(view) satisfies View;
  await store.positions(call) satisfies PositionStream;
  await store.world(call) satisfies World;
  await store.whoami(call) satisfies Identity;
  store.close();
}

export async function streams(watch: Watch, view: View, moves: PositionStream): Promise<void> {
  watch satisfies AsyncIterableIterator<WatchEvent>;
  view satisfies Iterable<[string, Entry]>;
  [view.isCurrent, view.size, view.get("id"), view.has("id")] satisfies [boolean, number, Optional<Entry>, boolean];
  [view.keys(), view.values()] satisfies [IterableIterator<string>, IterableIterator<Entry>];
  moves.send("id", [1, 2]);
  await moves.flush(call) satisfies RefusedMove[];
  for (const stream of [watch, view, moves]) stream.close();
}

export function objects(point: Point, stored: StoredObject, listed: ListedObject, entry: Entry, hit: Hit, event: WatchEvent): void {
  [point.x, point.y, point.lon, point.lat, point.z] satisfies [number, number, number, number, Optional<number>];
  [stored.id, stored.version, stored.value, stored.position] satisfies [string, string, Uint8Array, Optional<Point>];
  [listed.id, listed.version, listed.sizeBytes] satisfies [string, string, number];
  for (const it of [stored, listed]) [it.contentType, it.expiresAt] satisfies [Optional<string>, Optional<number>];
  [entry.id, hit.id, hit.version, hit.position] satisfies [string, string, string, Point];
  for (const it of [entry, hit, event]) {
    [it.version, it.position, it.distance, it.value] satisfies [Optional<string>, Optional<Point>, Optional<number>, Optional<Uint8Array>];
  }
  [event.id, event.cause, event.missing] satisfies [Optional<string>, Optional<string>, Optional<readonly string[]>];
  for (const it of [stored, entry, hit, event]) [it.text(), it.json<number>()] satisfies [string, number];
}

export function results(result: OperationResult, refused: RefusedMove, error: unknown): void {
  [result.version, result.number, result.bigint] satisfies [Optional<string>, Optional<number>, Optional<bigint>];
  [result.object, result.error] satisfies [Optional<StoredObject>, Optional<NomadError>];
  [refused.id, refused.code, refused.message] satisfies string[];
  [EditRefused, Invalid, NotFound, PermissionDenied, PreconditionFailed, Unauthenticated, Unavailable] satisfies (typeof NotDone)[];
  [NotDone, OutcomeUnknown] satisfies (typeof NomadError)[];
  if (error instanceof NomadError) {
    [error.message, error.code, error.field, error.requestId] satisfies Optional<string>[];
    [error.status, error.operation] satisfies Optional<number>[];
  }
}
