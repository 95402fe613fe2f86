// Numbers, times and values as text.

import { nodeTime } from "./clock.js";

const HEX_BYTES_MAX = 256;
const UNITS_MS = { d: 86_400_000, h: 3_600_000, min: 60_000 };

/** Returns an id up to its first separator. @type {(id: string) => string} */
export const prefixOf = (id) => /^.*?[:/_.-]/s.exec(id)?.[0] ?? "";

/** Returns the prefix that a viewer means: `van:*` is `van:`, as in a grant. @type {(typed: string) => string} */
export const parsePrefix = (typed) => typed.trim().replace(/\*$/, "");

/** @type {(count: number) => string} */
export const formatCount = (count) => Math.round(count).toLocaleString("en");

/** @type {(count: number, noun: string) => string} */
export const counted = (count, noun) => `${formatCount(count)} ${noun}${count === 1 ? "" : "s"}`;

/** @param {number} bytes */
export function formatBytes(bytes) {
  const power = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), 4);
  return `${+(bytes / 1024 ** power).toFixed(1)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

/** @param {number} ms */
export function formatDuration(ms) {
  const [unit, unitMs] = Object.entries(UNITS_MS).find(([, length]) => ms >= 2 * length) ?? ["s", 1000];
  return `${Math.floor(Math.max(ms, 0) / unitMs)} ${unit}`;
}

/** Returns a setting exactly, as in "2 min 30 s". @param {number} ms @returns {string} */
export function formatPeriod(ms) {
  const [unit, unitMs] = Object.entries(UNITS_MS).find(([, length]) => ms >= length) ?? [];
  if (!unitMs) return `${ms / 1000} s`;
  return `${Math.floor(ms / unitMs)} ${unit}${ms % unitMs > 0 ? ` ${formatPeriod(ms % unitMs)}` : ""}`;
}

/** Unlike `formatDuration`, it is exact to the minute. @param {number} ms */
export function formatSpan(ms) {
  const minutes = Math.round(ms / 60_000);
  if (ms > 0 && ms < 59_500) return `${Math.round(ms / 1000)} s`;
  return minutes < 60 ? `${minutes} min` : `${Math.floor(minutes / 60)} h ${String(minutes % 60).padStart(2, "0")} min`;
}

/** Returns the local hour and minute. @type {(timeMs: number) => string} */
export const formatClock = (timeMs) => new Date(timeMs).toTimeString().slice(0, 5);

/** Returns the local date, as in 2026-05-17. @type {(timeMs: number) => string} */
export const formatDate = (timeMs) => new Date(timeMs).toLocaleDateString("sv");

/** @type {(timeMs: number) => string} */
export const formatAge = (timeMs) => `${formatDuration(nodeTime() - timeMs)} ago`;

/** Returns the local time, with the date unless that is today's. @param {number} timeMs */
export function formatTime(timeMs) {
  // Swedish has the order of ISO 8601.
  return new Date(timeMs).toLocaleString("sv").replace(`${new Date().toLocaleDateString("sv")} `, "");
}

/** @type {(base64: string) => Uint8Array} */
const bytesOf = (base64) => Uint8Array.from(atob(base64), (letter) => letter.charCodeAt(0));

/** @type {(text: string) => string} */
export const encodeText = (text) => btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(""));

/** Returns null unless the value is UTF-8. @param {string} base64 */
export function decodeText(base64) {
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(bytesOf(base64));
  } catch {
    return null;
  }
}

/** Shows a value as text if it is UTF-8, and else its first bytes in hexadecimal. @param {string} base64 @param {number} lengthMax */
export function formatValue(base64, lengthMax) {
  const text = decodeText(base64) ?? formatBinary(bytesOf(base64));
  return text.length > lengthMax ? `${text.slice(0, lengthMax)}…` : text || "(empty)";
}

/** @param {Uint8Array} bytes */
function formatBinary(bytes) {
  const hex = [...bytes.subarray(0, HEX_BYTES_MAX)].map((byte) => byte.toString(16).padStart(2, "0"));
  return `${counted(bytes.length, "byte")}: ${hex.join(" ")}${bytes.length > HEX_BYTES_MAX ? " …" : ""}`;
}
