// Checks and encodings of ids and values.

import { Invalid, reasonOf } from "./errors.js";

/** Bytes, text, or anything else as JSON. */
export type Value = Uint8Array | string | number | boolean | null | object;

const ID_BYTES_MAX = 1024;
const DETAIL_BYTES_MAX = 64;
/** Bytes per call of `String.fromCharCode`, which takes a limited number of arguments. */
const CHUNK_BYTES = 8192;
const encoder = new TextEncoder();
const decoder = new TextDecoder();

export const toBytes = (text: string): Uint8Array<ArrayBuffer> => encoder.encode(text);
export const toText = (bytes: Uint8Array): string => decoder.decode(bytes);

/** Refuses what JSON would distort: NaN and the infinities become null, and a Blob or a Map `{}`. */
export function toJson(value: unknown): string {
  try {
    const text = JSON.stringify(value, (name, member: unknown) => {
      if (typeof member === "number" && !Number.isFinite(member)) throw new Error(`${name || "the value"} is ${member}`);
      const type = typeof member === "object" && member !== null && Object.prototype.toString.call(member).slice("[object ".length, -1);
      if (type && type !== "Object" && type !== "Array") throw new Error(`${name || "the value"} is a ${type}; give bytes, text, or plain objects and arrays`);
      return member;
    }) as string | undefined;
    if (text === undefined) throw new Error(`its type is ${typeof value}`);
    return text;
  } catch (error) {
    throw new Invalid(`an argument has no form in JSON: ${reasonOf(error)}`);
  }
}

/** Returns a copy of a value's bytes, and its content type. */
export function encodeValue(value: Value, given?: string): { bytes: Uint8Array<ArrayBuffer>; contentType: string } {
  const typed = (bytes: Uint8Array<ArrayBuffer>, usual: string) => ({ bytes, contentType: checkHeader("contentType", given ?? usual) });
  if (typeof value === "string") return typed(toBytes(value), "text/plain; charset=utf-8");
  const view = value instanceof ArrayBuffer ? new Uint8Array(value) : value;
  if (!ArrayBuffer.isView(view)) return typed(toBytes(toJson(value)), "application/json");
  return typed(new Uint8Array(view.buffer, view.byteOffset, view.byteLength).slice(), "application/octet-stream");
}

export function toBase64(bytes: Uint8Array): string {
  let binary = "";
  for (let at = 0; at < bytes.length; at += CHUNK_BYTES) binary += String.fromCharCode(...bytes.subarray(at, at + CHUNK_BYTES));
  return btoa(binary);
}

export function fromBase64(text: string): Uint8Array {
  const binary = atob(text), bytes = new Uint8Array(binary.length);
  for (let at = 0; at < bytes.length; at++) bytes[at] = binary.charCodeAt(at);
  return bytes;
}

/** Returns the payload of a position in base64. */
export function encodeDetail(detail: Uint8Array | undefined): string | undefined {
  if (detail === undefined) return undefined;
  if (detail instanceof Uint8Array && detail.length <= DETAIL_BYTES_MAX) return toBase64(detail);
  throw new Invalid(`detail must be a Uint8Array of at most ${DETAIL_BYTES_MAX} bytes`);
}

export const decodeDetail = (text?: string | null): { detail?: Uint8Array } => text ? { detail: fromBase64(text) } : {};

const quoted = (value: unknown) => typeof value === "string" ? JSON.stringify(value.slice(0, 80)) : String(value);

export function checkHeader(name: string, text: string): string {
  if (typeof text === "string" && /^[ -~]+$/.test(text)) return text;
  throw new Invalid(`${name} is ${quoted(text)}, but must be printable ASCII and not empty`);
}

export function checkId(id: string): string {
  if (typeof id === "string" && /^[^\p{Cc}\p{Cs}]+$/u.test(id) && toBytes(id).length <= ID_BYTES_MAX) return id;
  throw new Invalid(`the id is ${quoted(id)}, but must be 1 to ${ID_BYTES_MAX} bytes of UTF-8 without control characters`);
}

export function checkInteger(name: string, value: number, least: number): number {
  if (Number.isSafeInteger(value) && value >= least) return value;
  throw new Invalid(`${name} is ${quoted(value)}, but must be a whole number of at least ${least}`);
}

export function objectPath(id: string): string {
  if (id === "." || id === "..") throw new Invalid(`the id "${id}" cannot be in a URL; use a batch`);
  return `/nomad/v1/objects/${encodeURIComponent(checkId(id))}`;
}

export type Query = Record<string, string | number | boolean | undefined>;

/** Appends the parameters that are defined. */
export function withQuery(path: string, query: Query): string {
  const pairs = Object.entries(query).flatMap(([name, value]) => {
    if (/\p{Cs}/u.test(String(value))) throw new Invalid(`${name} is ${quoted(value)}, which is not valid Unicode`);
    return value === undefined ? [] : [`${name}=${encodeURIComponent(value)}`];
  });
  return pairs.length > 0 ? `${path}?${pairs.join("&")}` : path;
}
