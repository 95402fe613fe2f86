// Conditions, and the operations of batches and transactions.

import { Invalid, type NomadError, isUncertainStatus, outcomeUnknown, problemError } from "./errors.js";
import { type Position, toPoint } from "./geometry.js";
import { type StoredObject, objectOfJson } from "./objects.js";
import type { Resend } from "./transport.js";
import { type Query, type Value, checkHeader, checkId, checkInteger, encodeDetail, encodeValue, toBase64 } from "./values.js";
import type { components } from "./wire.js";

type Schemas = components["schemas"];

/** A distance from another object, whose newest position counts, or from a point. */
export interface Near {
  to: string | Position;
  distance: number;
}

/** At most one of `ifVersion`, `mustExist` and `mustNotExist`. */
export interface Condition {
  /** A filter that the object's value must match, such as `state = 'free'`. See `bind`. */
  if?: string;
  /** The object must be this near. A put with a position needs the new position to be near too, and may create the object. */
  near?: Near;
  ifVersion?: string;
  mustExist?: boolean;
  mustNotExist?: boolean;
}

export interface PutOptions extends Condition {
  contentType?: string;
  /** Whole seconds from now. Without it, the object does not expire. */
  ttl?: number;
  /** Without it, the object stays where it is. */
  position?: Position;
}

export interface IncrementOptions extends Omit<Condition, "mustNotExist"> {
  /** Default 1. */
  by?: number | bigint;
  /** A JSON Pointer to the field to change. Without it, the whole value is an integer. */
  pointer?: string;
  min?: number | bigint;
  max?: number | bigint;
  /** Stops at `min` or `max`, instead of refusing the result. */
  clamp?: boolean;
  /** Whole seconds from now. Without it, the expiry stays. */
  ttl?: number;
}

export type Operation = { id: string } & Condition & (
  | { op: "get" | "check" | "delete" }
  | { op: "put"; value: Value } & PutOptions
  | { op: "increment" } & IncrementOptions
  | { op: "patch"; patch: Value; ttl?: number }
  | { op: "touch"; ttl: number }
);

/** What a move changes besides the position. */
export interface MoveChanges {
  /** A JSON merge patch of the value. The position, the patch and the expiry change together or not at all. */
  patch?: Value;
  /** Whole seconds from now. Without it, the expiry stays. */
  ttl?: number;
  /** Creates a missing object, with an empty value. */
  upsert?: boolean;
  /** The payload of the position: up to 64 bytes, such as heading and speed. */
  detail?: Uint8Array;
  /** When the device has recorded the position, in Unix milliseconds. A newer position is not overwritten. */
  recordedAt?: number;
}

export interface MoveOperation extends MoveChanges {
  op: "move";
  id: string;
  position: Position;
}

export type BatchOperation = Operation | MoveOperation;

export interface OperationResult {
  version?: string;
  /** The result of an increment, rounded above 2^53. */
  number?: number;
  /** The same, exact. */
  bigint?: bigint;
  /** The result of a get, unless the object is absent. */
  object?: StoredObject;
  /** Whether a move was late: the object has a newer position, and nothing has changed. */
  ignored?: boolean;
  /** Only in a batch. */
  error?: NomadError;
}

/** A batch would ignore any other condition. */
const BATCH_CONDITIONS: Record<string, readonly string[] | undefined> = {
  get: [],
  put: ["ifVersion", "mustNotExist"],
  delete: ["if", "near", "ifVersion"],
  increment: ["if", "near", "ifVersion", "mustExist"],
  patch: ["if", "near", "ifVersion"],
  touch: ["if", "near", "ifVersion"],
};

type VersionCondition = Exclude<keyof Condition, "if" | "near">;

/** Returns the name of the condition on the object's version or existence, if there is one. */
function conditionOf({ ifVersion, mustExist, mustNotExist }: Condition): VersionCondition | undefined {
  const given: VersionCondition[] = [];
  if (ifVersion !== undefined && checkHeader("ifVersion", ifVersion)) given.push("ifVersion");
  if (mustExist) given.push("mustExist");
  if (mustNotExist) given.push("mustNotExist");
  if (given.length > 1) throw new Invalid(`the call has the conditions ${given.join(" and ")}; give only one`);
  return given[0];
}

/** Returns the condition on the object's value. A node would take null for none. */
function filterOf({ if: filter }: Condition): string | undefined {
  if (filter === undefined || typeof filter === "string") return filter;
  throw new Invalid(`if is ${String(filter)}, but must be text: a condition on the value, such as state = 'free'`);
}

function nearOf({ near }: Condition): Schemas["NearCondition"] | undefined {
  if (near === undefined) return undefined;
  if (!Number.isFinite(near?.distance)) throw new Invalid('near needs a finite distance, as in {to: "player:1", distance: 2}');
  const { to, distance } = near;
  return typeof to === "string" ? { id: checkId(to), distance } : { x: toPoint(to).x, y: toPoint(to).y, distance };
}

/** Returns the conditions on the object's value and position, as the query of a single write. */
export function conditionQuery(condition: Condition): Query {
  const { id, x, y, distance } = nearOf(condition) ?? {};
  return { if: filterOf(condition), near: id ?? undefined, nearPoint: x === undefined ? undefined : `${x},${y}`, nearDistance: distance };
}

/** Returns the names of all conditions that are given. */
export function conditionsOf(given: Condition): (keyof Condition)[] {
  const names = [conditionOf(given), filterOf(given) === undefined ? undefined : "if" as const, nearOf(given) && "near" as const];
  return names.filter((name) => name !== undefined);
}

const conditionThatBatchLacks = (operation: Operation) => conditionsOf(operation).find((name) => !BATCH_CONDITIONS[operation.op]?.includes(name));

export function conditionHeaders(condition: Condition): Record<string, string> {
  switch (conditionOf(condition)) {
    case "ifVersion": return { "If-Match": `"${condition.ifVersion}"` };
    case "mustExist": return { "If-Match": "*" };
    case "mustNotExist": return { "If-None-Match": "*" };
    case undefined: return {};
  }
}

/** A node takes integers as strings too, which JSON does not round. */
function integer(name: string, value: number | bigint | undefined): number | undefined {
  if (typeof value === "bigint") return String(value) as unknown as number;
  if (value === undefined || Number.isSafeInteger(value)) return value;
  throw new Invalid(`${name} is ${value}, but must be a whole number; above 2^53, give a bigint`);
}

export function incrementBody({ by, pointer, min, max, clamp }: IncrementOptions): Schemas["NewIncrement"] {
  return { by: integer("by", by), pointer, min: integer("min", min), max: integer("max", max), clamp: clamp || undefined };
}

/** Rounds up, so that an object lives for at least its ttl. */
const expiry = (ttl: number) => Math.ceil(Date.now() / 1000) + checkInteger("ttl", ttl, 1);

/** Returns the members that a move has both as a request and as an operation. */
export function moveBody({ position, detail, recordedAt, patch }: MoveOperation): Schemas["NewPosition"] {
  const { x, y, z } = toPoint(position);
  return { x, y, z, detail: encodeDetail(detail), recordedAt, patch: patch ?? undefined };
}

function moveOperation(operation: MoveOperation): { move: Schemas["BatchMove"] } {
  const { id, ttl, upsert } = operation, [condition] = conditionsOf(operation as Condition);
  if (condition) throw new Invalid(`a move cannot have ${condition}; use a put with a position, or a check in a transaction`);
  return { move: { id: checkId(id), ...moveBody(operation), upsert: upsert || undefined, ttl: ttl === undefined ? undefined : expiry(ttl) } };
}

export const isConditional = (operation: BatchOperation): boolean => operation.op !== "move" && conditionsOf(operation).length > 0;

export function transactionOperation(operation: BatchOperation): Schemas["TransactionOperation"] {
  if (operation.op === "move") return moveOperation(operation);
  const condition = conditionOf(operation);
  const flag = condition && condition !== "ifVersion" ? { [condition]: true } : {};
  const target = { id: checkId(operation.id), version: operation.ifVersion, if: filterOf(operation), near: nearOf(operation), ...flag };
  const ttlOf = ({ ttl }: { ttl?: number }) => ttl === undefined ? undefined : expiry(ttl);
  switch (operation.op) {
    case "get": return { get: target };
    case "check": return { check: target };
    case "delete": return { delete: target };
    case "increment": return { increment: { ...target, ...incrementBody(operation), ttl: ttlOf(operation) } };
    case "patch": return { patch: { ...target, patch: operation.patch, ttl: ttlOf(operation) } };
    case "touch": return { touch: { ...target, ttl: operation.ttl === 0 ? 0 : expiry(operation.ttl) } };
    case "put": {
      const { bytes, contentType } = encodeValue(operation.value, operation.contentType);
      const position = operation.position && toPoint(operation.position);
      return { put: { ...target, value: toBase64(bytes), contentType, ttl: ttlOf(operation), position } };
    }
    default: throw new Invalid(`op is ${JSON.stringify((operation as Operation).op)}, but must be get, put, delete, increment, patch, touch, move or check`);
  }
}

export function batchOperation(operation: BatchOperation): Schemas["TransactionOperation"] | { deleteIf: object } {
  if (operation.op === "move") return moveOperation(operation);
  const { op } = operation, encoded = transactionOperation(operation), lacking = conditionThatBatchLacks(operation), allowed = BATCH_CONDITIONS[op];
  if (!allowed || lacking) throw new Invalid(`a batch cannot have a ${op}${allowed ? ` with ${lacking}` : ""}; use a transaction`);
  if ("delete" in encoded && (operation.if !== undefined || operation.near !== undefined)) return { deleteIf: encoded.delete };
  return "put" in encoded && operation.mustNotExist ? { put: { ...encoded.put, mustNotExist: undefined, create: true } } : encoded;
}

/** Returns a call as an operation of a batch in JSON, if that means the same. */
export function pipelinedOperation(operation: BatchOperation): string | undefined {
  if (operation.op === "move") return operation.ttl === undefined ? JSON.stringify(moveOperation(operation)) : undefined;
  const hasTtl = "ttl" in operation && operation.ttl !== undefined;
  if (hasTtl || conditionThatBatchLacks(operation)) return undefined;
  if (operation.ifVersion !== undefined && !/^[0-9a-f]{16}-[0-9a-f]{16}$/.test(operation.ifVersion)) return undefined;
  return JSON.stringify(batchOperation(operation));
}

export const isWrite = ({ op }: BatchOperation): boolean => op !== "get" && op !== "check";

export function batchResend(operations: readonly BatchOperation[], isSafe: boolean): Resend | undefined {
  const written = operations.filter(isWrite).map(({ id }) => id);
  if (written.length === 0) return undefined;
  return isSafe && new Set(written).size === written.length ? "withinWindow" : "never";
}

export function decodeResults(
  operations: readonly BatchOperation[], { results }: Schemas["BatchResults"], wasUncertain: boolean, requestId?: string,
): OperationResult[] {
  return operations.map((operation, index) => {
    const result = results[index];
    if (!result) throw new Error("a result is missing");
    const { status, code, detail, version, numberText, object } = result;
    if (status === 404 && (operation.op === "get" || operation.op === "delete")) return {};
    if (status >= 400) {
      const error = problemError({ status, code: code ?? "", detail: detail ?? `status ${status}`, requestId, position: result.position });
      return { error: isWrite(operation) && (wasUncertain || isUncertainStatus(status)) ? outcomeUnknown(error) : error };
    }
    // The node sends the version of the position, which `ifVersion` does not take.
    if (operation.op === "move") return { ignored: result.ignored === true };
    return {
      ...version && { version },
      ...numberText && { number: Number(numberText), bigint: BigInt(numberText) },
      ...object && { object: objectOfJson(object) },
    };
  });
}
