// Tables as CSV files, by RFC 4180.

/** A spreadsheet takes a cell that begins like this for a formula. */
const FORMULA_START = /^(?:[\t\r\n]|\s*[=+\-@])/;
/** The browser needs the file's URL until the download has begun. */
const URL_RETAINED_MS = 60_000;

/** @typedef {Record<string, string | number | boolean>} CsvRow */

/** @param {string | number | boolean} value */
function cellOf(value) {
  if (typeof value !== "string") return String(value);
  const text = FORMULA_START.test(value) ? `'${value}` : value;
  // Some spreadsheets split at semicolons and tabs too.
  return /[",;\t\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}

/** The headings are the keys of the rows. @type {(rows: CsvRow[]) => string} */
export const toCsv = (rows) => [Object.keys(rows[0] ?? {}), ...rows.map(Object.values)].map((cells) => `${cells.map(cellOf).join(",")}\r\n`).join("");

/** Returns the local time with its offset, by RFC 3339. @param {number} timeMs */
export function csvTime(timeMs) {
  const offsetMs = -60_000 * new Date(timeMs).getTimezoneOffset();
  return `${new Date(timeMs + offsetMs).toISOString().slice(0, 19)}${offsetMs < 0 ? "-" : "+"}${new Date(Math.abs(offsetMs)).toISOString().slice(11, 16)}`;
}

/** Drops the digits that no measurement has. @type {(value: number) => number} */
export const csvNumber = (value) => +value.toPrecision(7);

/** @param {string[]} nameParts @param {CsvRow[]} rows */
export function saveCsv(nameParts, rows) {
  const href = URL.createObjectURL(new Blob([toCsv(rows)], { type: "text/csv;charset=utf-8" }));
  const name = nameParts.join("-").replace(/[^\p{L}\p{N}]+/gu, "-").slice(0, 100);
  Object.assign(document.createElement("a"), { href, download: `${name}.csv` }).click();
  setTimeout(() => URL.revokeObjectURL(href), URL_RETAINED_MS);
}
