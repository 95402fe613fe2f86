// The calls of the client. clients/README.md defines them for all languages.

import { Invalid, NotFound, OutcomeUnknown, PreconditionFailed, Unavailable, warn } from "./errors.js";
import { type Area, type Position, asArea, queryArea, toPoint } from "./geometry.js";
import { type HistoryOptions, type HistoryRuleOptions, type PartialTrack, type Sample, encodeHistoryRule, historyPath, historyRulePath, partialTrackOf, samplesOf } from "./history.js";
import {
  type Trip, type TripTotal, type TripTotalsOptions, type TripsOptions, type Visit, type VisitTotal, type VisitTotalsOptions, type VisitsOptions,
  groupingQuery, tripOf, tripsQuery, visitOf, visitsQuery,
} from "./history-search.js";
import { Hold, type HoldOptions } from "./hold.js";
import { type Hit, type StoredObject, decodeSortKey, hitOf, objectOfResponse, versionOf } from "./objects.js";
import {
  type BatchOperation, type Condition, type IncrementOptions, type MoveChanges, type MoveOperation, type Operation, type OperationResult, type PutOptions,
  batchOperation, batchResend, conditionHeaders, conditionQuery, conditionsOf, decodeResults, incrementBody, isConditional, isWrite, moveBody, transactionOperation,
} from "./operations.js";
import { checkOperations, checkOptions } from "./options.js";
import type { HttpResponse, Platform } from "./platform.js";
import { PositionStream, type PositionStreamOptions } from "./positions.js";
import { type Deadline, backoffMs } from "./scope.js";
import { type CallOptions, type Mode, type ModeOptions, type Settings, checkMode } from "./settings.js";
import { type Call, type Resend, Transport, parseJson } from "./transport.js";
import { type AlertOptions, type Events, type EventsOptions, type ReportsOptions, type SilenceOptions, type Trigger, type TriggerOptions, consume, encodeTrigger, triggerPath } from "./triggers.js";
import { type Query, type Value, checkId, checkInteger, encodeValue, objectPath, toBytes, toJson, withQuery } from "./values.js";
import { View, type ViewOptions } from "./view.js";
import { Watch, type WatchOptions } from "./watch.js";
import type { components } from "./wire.js";

type Schemas = components["schemas"];
type Headers = Record<string, string>;
type IfOptions = Pick<Condition, "if" | "near" | "ifVersion">;
type Request = Omit<Call<unknown>, "decode" | "isApplied">;

export type Identity = Schemas["Identity"];
export type World = Schemas["WorldSides"];

export interface MoveOptions extends CallOptions, MoveChanges {
  mode?: Mode | "live";
}

export type HeartbeatOptions = CallOptions & Omit<MoveChanges, "detail">;

export interface MoveResult {
  /** Whether the move was late: the object has a newer position, and nothing has changed. */
  ignored: boolean;
}

const moveResultOf = (response: HttpResponse): MoveResult => ({ ignored: response.header("nomad-ignored") === "true" });

export interface ListOptions extends CallOptions {
  prefix?: string;
  /** A condition on the objects' JSON values, such as `state = 'free' AND load.kg > 100`. See `bind`. */
  where?: string;
  /** Only the first `limit`, or else `pageSize`, objects by a field of their values: `score`, or `score DESC`. */
  orderBy?: string;
  /** Items per request; default 100. */
  pageSize?: number;
}

export interface ListedObject {
  id: string;
  version: string;
  sizeBytes: number;
  contentType?: string;
  /** In Unix seconds. */
  expiresAt?: number;
  /** With `orderBy`: the value by which the object is sorted. */
  sortKey?: number | string;
}

export interface CountOptions extends ModeOptions {
  prefix?: string;
  /** A condition on the objects' JSON values, such as `state = 'free' AND load.kg > 100`. See `bind`. */
  where?: string;
  /** Only objects in this range of heights. */
  minZ?: number;
  maxZ?: number;
  /** Only objects whose position is at most this old. Not for shapes, or a count without an area. */
  maxAgeMs?: number;
}

export interface QueryOptions extends CountOptions, ListOptions {
  /** Ends the iterator after this many hits. */
  limit?: number;
  values?: boolean;
}

export interface NearbyOptions extends QueryOptions {
  radius?: number;
}

const PAGE_SIZE = 100;

const maxAgeOf = ({ maxAgeMs }: CountOptions) => maxAgeMs === undefined ? undefined : `${checkInteger("maxAgeMs", maxAgeMs, 1)}ms`;

function jsonRequest(method: string, path: string, body: unknown, headers: Headers = {}): Request {
  return { method, path, headers: { "Content-Type": "application/json", ...headers }, body: toBytes(toJson(body)) };
}

const ttlHeader = (ttl?: number): Headers => ttl === undefined ? {} : { "Nomad-Ttl": String(checkInteger("ttl", ttl, 1)) };

const withFilter = (path: string, condition: Condition) => withQuery(path, conditionQuery(condition));

const resendOf = (mode: string, { ifVersion }: IfOptions = {}): Resend => (
  mode !== "safe" ? "never" : ifVersion === undefined ? "withinWindow" : "untilDeadline"
);

/** Returns a handler that turns `NotFound` into a result. */
const ifAbsent = <T>(result: T) => (error: unknown): T => {
  if (error instanceof NotFound) return result;
  throw error;
};

export class BaseClient {
  readonly #transport: Transport;
  readonly #mode: Mode;

  protected constructor(address: string | readonly string[], settings: Settings, platform: Platform) {
    checkOptions("Client", settings);
    this.#transport = new Transport(typeof address === "string" ? [address] : address, settings, platform);
    this.#mode = checkMode(settings.mode ?? "safe");
  }

  /** Returns the object, or undefined if it is absent. */
  async get(id: string, options: ModeOptions = {}): Promise<StoredObject | undefined> {
    checkOptions("get", options);
    return await this.#get(id, this.#modeOf(options), this.#transport.deadline(options));
  }

  /** Creates or replaces an object, and returns its version. */
  async put(id: string, value: Value, options: PutOptions & ModeOptions = {}): Promise<string> {
    checkOptions("put", options);
    return await this.#put(id, value, options, ttlHeader(options.ttl), this.#transport.deadline(options));
  }

  /** Returns whether the object existed. */
  async delete(id: string, options: IfOptions & ModeOptions = {}): Promise<boolean> {
    checkOptions("delete", options);
    const mode = this.#modeOf(options, conditionsOf(options).length > 0), headers = { "Nomad-Mode": mode, ...conditionHeaders(options) };
    const request: Request = { method: "DELETE", path: withFilter(objectPath(id), options), id, headers, resend: resendOf(mode, options), operation: { ...options, op: "delete", id } };
    return await this.#call(request, options, () => true).catch(ifAbsent(false));
  }

  /** Adds to an integer, which starts at 0, and returns the result. Above 2^53, only a `bigint` is exact. */
  increment(id: string, options: IncrementOptions & CallOptions & { by: bigint }): Promise<bigint>;
  increment(id: string, options?: IncrementOptions & CallOptions & { by?: number }): Promise<number>;
  async increment(id: string, options: IncrementOptions & CallOptions = {}): Promise<number | bigint> {
    checkOptions("increment", options);
    const request = jsonRequest("POST", `${objectPath(id)}/increment`, incrementBody(options), ttlHeader(options.ttl));
    request.operation = { ...options, op: "increment", id };
    const number = await this.#edit(id, request, options, (response) => BigInt(parseJson<Schemas["Incremented"]>(response).numberText));
    return typeof options.by === "bigint" ? number : Number(number);
  }

  /** Applies a JSON merge patch (RFC 7396), and returns the new version. */
  async patch(id: string, patch: Value, options: IfOptions & CallOptions & { ttl?: number } = {}): Promise<string> {
    checkOptions("patch", options);
    const headers = { "Content-Type": "application/merge-patch+json", ...ttlHeader(options.ttl) };
    return await this.#edit(id, { ...jsonRequest("PATCH", objectPath(id), patch, headers), operation: { ...options, op: "patch", id, patch } }, options, versionOf);
  }

  /** Lets an object expire in `ttl` seconds, or with 0 never. Returns the new version. */
  async touch(id: string, ttl: number, options: IfOptions & CallOptions = {}): Promise<string> {
    checkOptions("touch", options);
    const headers = checkInteger("ttl", ttl, 0) === 0 ? { "Nomad-Expires": "0" } : ttlHeader(ttl);
    return await this.#edit(id, { method: "POST", path: `${objectPath(id)}/touch`, headers }, options, versionOf);
  }

  /**
   * Replaces a value with `change(object)`, and returns the new version. If another write comes
   * between, it calls `change` again. The expiry and the content type stay.
   */
  async update(id: string, change: (object: StoredObject | undefined) => Value | Promise<Value>, options: CallOptions = {}): Promise<string> {
    checkOptions("update", options);
    if (typeof change !== "function") throw new Invalid("update needs a function that returns the new value");
    const deadline = this.#transport.deadline(options);
    for (let races = 1; ; races++) {
      const object = await this.#get(id, "safe", deadline), value = await change(object);
      const condition = object ? { ifVersion: object.version, contentType: object.contentType } : { mustNotExist: true };
      try {
        return await this.#put(id, value, condition, object?.expiresAt ? { "Nomad-Expires": String(object.expiresAt) } : {}, deadline);
      } catch (error) {
        // The node refuses an expiry that has passed since the read.
        const hasExpired = error instanceof Invalid && ["ttl", "nomad-expires"].includes(error.field ?? "");
        if (!(error instanceof PreconditionFailed || hasExpired)) throw error;
      }
      const waitMs = backoffMs(races);
      if (waitMs >= deadline.remainingMs) throw new Unavailable(`other writes have changed ${JSON.stringify(id)} during each of ${races} updates; allow more time`);
      await this.#transport.scope.sleep(waitMs);
    }
  }

  /** Executes up to 1,000 operations independently. Check the `error` of each result. */
  async batch(operations: readonly BatchOperation[], options: ModeOptions = {}): Promise<OperationResult[]> {
    checkOptions("batch", options);
    checkOperations(operations);
    const mode = this.#modeOf(options, operations.some(isConditional));
    const request = jsonRequest("POST", "/nomad/v1/batch", { operations: operations.map(batchOperation) }, { "Nomad-Mode": mode });
    return await this.#execute({ ...request, resend: batchResend(operations, mode === "safe") }, operations, options);
  }

  /** Executes up to 64 operations, all or none. A get has no `object` if the transaction had to be resent. */
  async transaction(operations: readonly BatchOperation[], options: CallOptions = {}): Promise<OperationResult[]> {
    checkOptions("transaction", options);
    checkOperations(operations);
    const request = jsonRequest("POST", "/nomad/v1/transaction", { operations: operations.map(transactionOperation) }, { "Nomad-Mode": "safe" });
    return await this.#execute({ ...request, resend: operations.some(isWrite) ? "withinWindow" : undefined }, operations, options);
  }

  /** Changes an object's position, and with `patch` its value. */
  async move(id: string, position: Position, options: MoveOptions = {}): Promise<void> {
    checkOptions("move", options);
    await this.#move(id, position, options);
  }

  /** Like `move`, and returns whether the move was applied, or ignored as late. */
  async report(id: string, position: Position, options: MoveOptions = {}): Promise<MoveResult> {
    checkOptions("report", options);
    return await this.#move(id, position, options);
  }

  /** Reports that an object's device is alive, which ends or postpones its silence. The position stays. It is always safe. */
  async heartbeat(id: string, options: HeartbeatOptions = {}): Promise<MoveResult> {
    checkOptions("heartbeat", options);
    const { patch, ttl, upsert, recordedAt } = options;
    const path = withQuery(`${objectPath(id)}/heartbeat`, { upsert: upsert || undefined });
    const request = { ...jsonRequest("POST", path, { recordedAt, patch: patch ?? undefined }, ttlHeader(ttl)), id, resend: resendOf("safe") };
    return await this.#call(request, options, moveResultOf);
  }

  /** Creates or changes a trigger. The result has its webhook's secret. */
  async putTrigger(name: string, options: TriggerOptions | SilenceOptions | AlertOptions | ReportsOptions): Promise<Trigger> {
    checkOptions("putTrigger", options);
    return await this.#call({ ...jsonRequest("PUT", triggerPath(name), encodeTrigger(options)), resend: "untilDeadline" }, options, parseJson<Trigger>);
  }

  /** Deletes a trigger with its events, and returns whether it existed. */
  async deleteTrigger(name: string, options: CallOptions = {}): Promise<boolean> {
    checkOptions("deleteTrigger", options);
    return await this.#call({ method: "DELETE", path: triggerPath(name), resend: "untilDeadline" }, options, () => true).catch(ifAbsent(false));
  }

  /**
   * Iterates over a trigger's events until the client is closed: at least once, and in order for each subject.
   * Leaving the loop acknowledges the events before the last; `acknowledge()` includes that one.
   * Closing the client acknowledges nothing, so leave the loop first.
   */
  events(trigger: string, options: EventsOptions = {}): Events {
    return consume(this.#transport, trigger, options);
  }

  /** Creates or changes a history rule, and returns whether all nodes record by now. */
  async putHistoryRule(name: string, options: HistoryRuleOptions): Promise<boolean> {
    checkOptions("putHistoryRule", options);
    const request = jsonRequest("PUT", historyRulePath(name), encodeHistoryRule(options));
    return (await this.#call({ ...request, resend: "untilDeadline" }, options, parseJson<Schemas["HistoryRule"]>)).ready;
  }

  /** Deletes a history rule, and returns whether it existed. */
  async deleteHistoryRule(name: string, options: CallOptions = {}): Promise<boolean> {
    checkOptions("deleteHistoryRule", options);
    return await this.#call({ method: "DELETE", path: historyRulePath(name), resend: "untilDeadline" }, options, () => true).catch(ifAbsent(false));
  }

  /** Iterates over an object's positions between two times, by default the last 24 hours. */
  async *history(id: string, options: HistoryOptions = {}): AsyncGenerator<Sample, void> {
    checkOptions("history", options);
    let from = options.start;
    do {
      const page = await this.#call({ method: "GET", path: historyPath(id, { from, to: options.end }) }, options, parseJson<Schemas["HistoryPage"]>);
      yield* samplesOf(id, page);
      from = page.next ?? undefined;
    } while (from !== undefined);
  }

  /** Returns the last position at or before a time in Unix milliseconds, if it is at most 48 hours older. */
  async positionAt(id: string, time: number, options: CallOptions = {}): Promise<Sample | undefined> {
    checkOptions("positionAt", options);
    const path = historyPath(id, { at: checkInteger("time", time, 0) });
    return samplesOf(id, await this.#call({ method: "GET", path }, options, parseJson<Schemas["HistoryPage"]>))[0];
  }

  /** Like `history`, but leaves out the hours that cannot be read, and names them. */
  async partialHistory(id: string, options: HistoryOptions = {}): Promise<PartialTrack> {
    checkOptions("partialHistory", options);
    const pages: Schemas["HistoryPage"][] = [];
    let from = options.start;
    do {
      const path = historyPath(id, { from, to: options.end, partial: "allow" });
      const page = await this.#call({ method: "GET", path }, options, parseJson<Schemas["HistoryPage"]>);
      pages.push(page);
      from = page.next ?? undefined;
    } while (from !== undefined);
    return partialTrackOf(id, pages);
  }

  /** Like `positionAt`, but skips the hours that cannot be read. The track has at most one sample, and its missing hours may have a later one. */
  async partialPositionAt(id: string, time: number, options: CallOptions = {}): Promise<PartialTrack> {
    checkOptions("partialPositionAt", options);
    const path = historyPath(id, { at: checkInteger("time", time, 0), partial: "allow" });
    return partialTrackOf(id, [await this.#call({ method: "GET", path }, options, parseJson<Schemas["HistoryPage"]>)]);
  }

  /** Iterates over the trips, stops and gaps of the object `id`, or of all with a `prefix`: by id, and then by start. */
  async *trips(options: TripsOptions): AsyncGenerator<Trip, void> {
    checkOptions("trips", options);
    const request = { method: "GET", path: "/nomad/v1/history/trips" };
    for await (const { items } of this.#pages<Schemas["TripPage"]>(request, tripsQuery(options), options)) yield* items.map(tripOf);
  }

  /** Iterates over the past visits to an `area` or to `fences`, in the order of `trips`. Fences count as they are now. */
  async *visits(options: VisitsOptions): AsyncGenerator<Visit, void> {
    checkOptions("visits", options);
    const query = visitsQuery(options), path = "/nomad/v1/history/visits";
    const request = options.area === undefined ? { method: "GET", path } : jsonRequest("POST", path, queryArea(options.area));
    for await (const { items } of this.#pages<Schemas["VisitPage"]>(request, query, options)) yield* items.map(visitOf);
  }

  /** Iterates over the totals of `trips`, by default one for each object. */
  async *tripTotals(options: TripTotalsOptions): AsyncGenerator<TripTotal, void> {
    checkOptions("tripTotals", options);
    const query = { ...tripsQuery(options), ...groupingQuery(options) };
    for await (const { items } of this.#pages<Schemas["TripTotalPage"]>({ method: "GET", path: "/nomad/v1/history/trips/totals" }, query, options)) yield* items;
  }

  /** Like `tripTotals`, for `visits`. */
  async *visitTotals(options: VisitTotalsOptions): AsyncGenerator<VisitTotal, void> {
    checkOptions("visitTotals", options);
    const query = { ...visitsQuery(options), ...groupingQuery(options) };
    const path = "/nomad/v1/history/visits/totals";
    const request = options.area === undefined ? { method: "GET", path } : jsonRequest("POST", path, queryArea(options.area));
    for await (const { items } of this.#pages<Schemas["VisitTotalPage"]>(request, query, options)) yield* items;
  }

  /** Erases an object's positions between two times, by default all, and returns their number. After any error, a part may be erased. */
  async eraseHistory(id: string, options: HistoryOptions = {}): Promise<number> {
    checkOptions("eraseHistory", options);
    let from = options.start, count = 0;
    do {
      const path = historyPath(id, { from, to: options.end });
      const part = await this.#call({ method: "DELETE", path, resend: "untilDeadline" }, options, parseJson<Schemas["HistoryErasure"]>);
      count += part.erased;
      from = part.next ?? undefined;
    } while (from !== undefined);
    return count;
  }

  /**
   * Removes an object with its history, events, copies and lost-and-found entries. Unless `rewrite` is false, no node's files then have its data.
   * What stays out of reach for `waitMs`, by default a minute, is named by an `OutcomeUnknown`. The call can be repeated.
   */
  async forget(id: string, options: CallOptions & { rewrite?: boolean; waitMs?: number } = {}): Promise<void> {
    checkOptions("forget", options);
    const query = new URLSearchParams({ id, rewrite: String(options.rewrite ?? true) });
    let reachedAt = performance.now();
    for (;;) {
      const path = `/nomad/v1/forget?${query.toString()}`;
      const { next, missing, failures } = await this.#call({ method: "POST", path, resend: "untilDeadline" }, options, parseJson<Schemas["Forgetting"]>);
      if (typeof next !== "string") return;
      if (missing.length === 0) reachedAt = performance.now();
      if (failures.length > 0 || performance.now() - reachedAt > (options.waitMs ?? 60_000)) {
        throw new OutcomeUnknown(`data of ${JSON.stringify(id)} may still be stored: ${[...failures, ...missing].join(", ")}`);
      }
      query.set("cursor", next);
      await this.#transport.scope.sleep(250);
    }
  }

  /** Iterates over the whole network's objects by id, without their values. `noHistory` leaves out the segments in which history is stored. */
  async *list(options: ListOptions & { noHistory?: boolean } = {}): AsyncGenerator<ListedObject, void> {
    checkOptions("list", options);
    const { prefix, where, orderBy, noHistory } = options;
    const query = { scope: "network", prefix, where, orderBy, noHistory: noHistory ? "true" : undefined, limit: checkInteger("pageSize", options.pageSize ?? PAGE_SIZE, 1) };
    for await (const { items } of this.#pages<Schemas["ObjectPage"]>({ method: "GET", path: "/nomad/v1/objects" }, query, options)) {
      for (const { id, version, size, contentType, ttl, sortKey } of items) {
        yield { id, version, sizeBytes: size, contentType: contentType ?? undefined, expiresAt: ttl || undefined, ...decodeSortKey(sortKey) };
      }
    }
  }

  /** Iterates over the objects around a position, or around the object with an id, nearest first. */
  async *nearby(centre: Position | string, options: NearbyOptions = {}): AsyncGenerator<Hit, void> {
    checkOptions("nearby", options);
    const origin = typeof centre === "string" ? { around: checkId(centre) } : { x: toPoint(centre).x, y: toPoint(centre).y };
    const request = { method: "GET", path: "/nomad/v1/nearby", subject: typeof centre === "string" ? undefined : toPoint(centre), headers: { "Nomad-Mode": this.#modeOf(options) } };
    yield* this.#hits(request, { ...origin, radius: options.radius }, options);
  }

  /** Iterates over the objects in an area, by id. */
  async *within(area: Area, options: QueryOptions = {}): AsyncGenerator<Hit, void> {
    checkOptions("within", options);
    yield* this.#hits(this.#areaRequest("within", area, options), {}, options);
  }

  /**
   * Iterates over the shapes that contain a point or meet an area, by id. A shape is an object with the content type
   * `application/geo+json` and a valid geometry.
   */
  async *intersects(place: Area | Position, options: QueryOptions = {}): AsyncGenerator<Hit, void> {
    checkOptions("intersects", options);
    yield* this.#hits(this.#areaRequest("intersects", asArea(place), options), {}, options);
  }

  /** Returns the number of objects in an area, or without one of those that `list` yields. */
  async count(area: Area | undefined, options: CountOptions = {}): Promise<number> {
    checkOptions("count", options);
    const query = { count: true, prefix: options.prefix, where: options.where, minZ: options.minZ, maxZ: options.maxZ, maxAge: maxAgeOf(options) };
    const pages = area === undefined
      ? this.#pages<Schemas["ObjectPage"]>({ method: "GET", path: "/nomad/v1/objects" }, { ...query, scope: "network" }, options)
      : this.#pages<Schemas["PlacePage"]>(this.#areaRequest("within", area, options), { ...query, partial: "refuse" }, options);
    let sum = 0;
    for await (const { count } of pages) sum += count ?? 0;
    return sum;
  }

  /** Returns the events of some ids, an area, or a prefix. The watch starts with its first event. */
  watch(options: WatchOptions = {}): Watch {
    checkOptions("watch", options);
    return new Watch(this.#transport, options);
  }

  /** Returns a map of the selected objects that updates itself, once it has its snapshot. */
  async view(options: ViewOptions = {}): Promise<View> {
    checkOptions("view", options);
    return await View.open(this.#transport, options);
  }

  /** Opens a stream of live moves. */
  async positions(options: PositionStreamOptions = {}): Promise<PositionStream> {
    checkOptions("positions", options);
    return await PositionStream.open(this.#transport, options);
  }

  /** Keeps an existing object from expiring until a grace after this client has gone. That needs the grant `hold`. */
  async hold(id: string, options: HoldOptions = {}): Promise<Hold> {
    checkOptions("hold", options);
    return await Hold.open(this.#transport, id, options);
  }

  /** Returns the kind and the bounds of the world. */
  async world(options: CallOptions = {}): Promise<World> {
    checkOptions("world", options);
    return await this.#call({ method: "GET", path: "/nomad/v1/world" }, options, (response) => parseJson<Schemas["World"]>(response).world);
  }

  /** Returns the subject and the grants of the token. */
  async whoami(options: CallOptions = {}): Promise<Identity> {
    checkOptions("whoami", options);
    return await this.#call({ method: "GET", path: "/nomad/v1/whoami" }, options, parseJson<Identity>);
  }

  /** Ends the client's calls, connections and streams. */
  close(): void {
    this.#transport.scope.close();
  }

  #modeOf({ mode }: ModeOptions, hasCondition = false): Mode {
    return checkMode(mode ?? (hasCondition ? "safe" : this.#mode));
  }

  #call<T>(request: Request, options: CallOptions, decode: Call<T>["decode"]): Promise<T> {
    return this.#transport.call({ ...request, decode }, this.#transport.deadline(options));
  }

  #get(id: string, mode: Mode, deadline: Deadline): Promise<StoredObject | undefined> {
    const decode = (response: HttpResponse) => objectOfResponse(id, response);
    return this.#transport.call({ method: "GET", path: objectPath(id), subject: id, headers: { "Nomad-Mode": mode }, operation: { op: "get", id }, decode }, deadline).catch(ifAbsent(undefined));
  }

  #put(id: string, value: Value, options: PutOptions & ModeOptions, expiry: Headers, deadline: Deadline): Promise<string> {
    const mode = this.#modeOf(options, conditionsOf(options).length > 0), { bytes, contentType } = encodeValue(value, options.contentType);
    const position = options.position && { "Nomad-Position": Object.values(toPoint(options.position)).join() };
    const headers = { "Content-Type": contentType, "Nomad-Mode": mode, ...expiry, ...position, ...conditionHeaders(options) };
    const operation: Operation | undefined = Object.keys(expiry).length > 0 ? undefined : { ...options, op: "put", id, value: bytes, contentType };
    return this.#transport.call({ method: "PUT", path: withFilter(objectPath(id), options), id, headers, body: bytes, operation, resend: resendOf(mode, options), decode: versionOf }, deadline);
  }

  #edit<T>(id: string, request: Request, options: Condition & CallOptions, decode: Call<T>["decode"]): Promise<T> {
    const headers = { ...request.headers, "Nomad-Mode": "safe", ...conditionHeaders(options) };
    return this.#call({ ...request, path: withFilter(request.path, options), id, headers, resend: resendOf("safe", options) }, options, decode);
  }

  #move(id: string, position: Position, options: MoveOptions): Promise<MoveResult> {
    const { patch, ttl, upsert, detail, recordedAt } = options;
    const move: MoveOperation = { op: "move", id, position, patch, ttl, upsert, detail, recordedAt }, body = moveBody(move);
    const asked = checkMode(options.mode ?? this.#mode, ["safe", "fast", "live"]);
    // A node executes a move with a patch as a safe write, so it may be resent as one.
    const mode = asked === "fast" && body.patch !== undefined ? "safe" : asked;
    const path = withQuery(`${objectPath(id)}/position`, { upsert: upsert || undefined });
    const request = { ...jsonRequest("PUT", path, body, { "Nomad-Mode": mode, ...ttlHeader(ttl) }), id, resend: resendOf(mode) };
    return this.#call({ ...request, operation: mode === "live" ? undefined : move }, options, moveResultOf);
  }

  #execute(request: Request, operations: readonly BatchOperation[], options: CallOptions): Promise<OperationResult[]> {
    // The caller may reuse its array while the call runs.
    const sent = [...operations];
    return this.#transport.call({
      ...request,
      id: sent[0]?.id,
      decode: (response, wasUncertain) => decodeResults(sent, parseJson(response), wasUncertain, response.header("nomad-request-id")),
      isApplied: (results) => results.every(({ error }) => !error),
    }, this.#transport.deadline(options));
  }

  #areaRequest(path: string, area: Area, options: ModeOptions): Request {
    const asked = queryArea(area), [x, y] = asked.bbox ?? asked.polygon?.[0] ?? [asked.circle?.x, asked.circle?.y];
    const subject = typeof x === "number" && typeof y === "number" ? { x, y } : undefined;
    return { ...jsonRequest("POST", `/nomad/v1/${path}`, asked, { "Nomad-Mode": this.#modeOf(options) }), subject };
  }

  async *#pages<Page extends { next?: string | null; warnings?: string[] | null; complete?: boolean | null }>(request: Request, query: Query, options: CallOptions): AsyncGenerator<Page, void> {
    let cursor: string | undefined;
    do {
      const page = await this.#call({ ...request, path: withQuery(request.path, { ...query, cursor }) }, options, parseJson<Page>);
      if (cursor === undefined) page.warnings?.forEach(warn);
      if (query.orderBy && !page.complete) throw new Invalid("the node ran out of time before it had examined all objects for orderBy; narrow the prefix or the area");
      yield page;
      cursor = page.next ?? undefined;
    } while (cursor !== undefined);
  }

  async *#hits(request: Request, origin: Query, options: QueryOptions): AsyncGenerator<Hit, void> {
    const { prefix, where, orderBy, minZ, maxZ, values = false, pageSize = PAGE_SIZE } = options;
    let left = options.limit === undefined ? Infinity : checkInteger("limit", options.limit, 0);
    if (left === 0) return;
    const limit = orderBy && left < Infinity ? left : Math.min(checkInteger("pageSize", pageSize, 1), left);
    const query = { ...origin, prefix, where, orderBy, minZ, maxZ, maxAge: maxAgeOf(options), value: values || undefined, limit, partial: "refuse" };
    for await (const { items } of this.#pages<Schemas["PlacePage"]>(request, query, options)) {
      for (const item of items) {
        yield hitOf(item, values);
        if (--left === 0) return;
      }
    }
  }
}
