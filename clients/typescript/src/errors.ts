// The errors of the client. Each is either `NotDone` or `OutcomeUnknown`.

import type { components } from "./wire.js";

export interface ErrorDetails {
  /** The node's error code, such as `NOT_FOUND`. */
  code?: string;
  /** The part of the request that was refused. */
  field?: string;
  /** The HTTP status. */
  status?: number;
  /** The idempotency key of a write. `nomad trace --request` takes it. */
  requestId?: string;
  /** The index of the operation for which a transaction has failed. */
  operation?: number;
  /** For the code `TOO_FAR`, the position that the object has. */
  position?: { x: number; y: number; z?: number };
  cause?: unknown;
}

export abstract class NomadError extends Error {
  readonly code?: string;
  readonly field?: string;
  readonly status?: number;
  readonly requestId?: string;
  readonly operation?: number;
  readonly position?: ErrorDetails["position"];

  constructor(message: string, { code, field, status, requestId, operation, position, cause }: ErrorDetails = {}) {
    super(message, cause === undefined ? {} : { cause });
    this.code = code;
    this.field = field;
    this.status = status;
    this.requestId = requestId;
    this.operation = operation;
    this.position = position;
  }
}

/** The write may have taken effect, or may still do so. Read the object to find out. */
export class OutcomeUnknown extends NomadError {
  override name = "OutcomeUnknown";
}

/** The call has changed nothing, and never will. */
export abstract class NotDone extends NomadError {}

/** An argument is invalid. */
export class Invalid extends NotDone {
  override name = "Invalid";
}

/** The token is missing, invalid, expired or revoked. */
export class Unauthenticated extends NotDone {
  override name = "Unauthenticated";
}

/** The token lacks a grant. */
export class PermissionDenied extends NotDone {
  override name = "PermissionDenied";
}

/** The call needs an object that does not exist. */
export class NotFound extends NotDone {
  override name = "NotFound";
}

/** A condition does not hold. */
export class PreconditionFailed extends NotDone {
  override name = "PreconditionFailed";
}

/** An increment is out of bounds, or the value has the wrong type for an edit. */
export class EditRefused extends NotDone {
  override name = "EditRefused";
}

/** No node has executed the call before its deadline. */
export class Unavailable extends NotDone {
  override name = "Unavailable";
}

type Kind = new (message: string, details?: ErrorDetails) => NotDone;

const KIND_OF_STATUS = new Map<number, Kind>([
  [401, Unauthenticated], [403, PermissionDenied], [404, NotFound], [408, Unavailable], [409, EditRefused],
  [412, PreconditionFailed], [429, Unavailable], [501, Invalid],
]);

const KIND_OF_CODE = new Map<string, Kind>([
  ["UNAUTHENTICATED", Unauthenticated], ["PERMISSION_DENIED", PermissionDenied], ["NOT_FOUND", NotFound], ["FAILED_PRECONDITION", PreconditionFailed],
  ["UNAVAILABLE", Unavailable], ["RESOURCE_EXHAUSTED", Unavailable], ["DEADLINE_EXCEEDED", Unavailable], ["INTERNAL", Unavailable],
]);

export type Problem = Pick<components["schemas"]["Problem"], "code" | "detail" | "field" | "status" | "operation" | "position"> & { requestId?: string };

/** Returns the error for a node's problem, assuming that the call has changed nothing. */
export function problemError({ status, code, field, detail, requestId, operation, position }: Problem): NotDone {
  const kind = KIND_OF_STATUS.get(status) ?? (status >= 500 ? Unavailable : Invalid);
  const at = position ? { x: position.x, y: position.y, ...typeof position.z === "number" && { z: position.z } } : undefined;
  return new kind(detail, { status, code, field: field ?? undefined, requestId, operation: operation?.index, position: at });
}

/** Returns the error for a code on a stream. */
export function streamError(code = "", message = code): NotDone {
  return new (KIND_OF_CODE.get(code) ?? Invalid)(message, { code });
}

/** Whether a write that ends with this status may have taken effect. */
export const isUncertainStatus = (status: number): boolean => status >= 500 && status !== 501 && status !== 503;

/** Returns the error of a write that may have taken effect, with the details of its last attempt. */
export function outcomeUnknown(last: NomadError, requestId = last.requestId): OutcomeUnknown {
  const { code, status, message } = last;
  return new OutcomeUnknown(`the write may have taken effect; read the object to find out (${message})`, { code, status, requestId });
}

export const reasonOf = (error: unknown): string => error instanceof Error ? error.message : String(error);

/** Reports what is no reason to fail a call. */
export const warn = (message: string): void => console.warn(`nomad: ${message}`);
