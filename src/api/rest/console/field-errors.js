// The node's objections to a field, in the words and units of the console's forms.

import { formatPeriod, formatTime } from "./format.js";

/** By the name in the API. @type {Record<string, string | undefined>} */
const LABELS = {
  subjects: "The prefix of the subjects",
  fences: "The prefix of the fences",
  where: "The condition",
  pairBy: "“Pair by property”",
  dwellMs: "“Dwell after”",
  silentMs: "“Silent after”",
  stopMs: "The time of a stop",
  stopRadius: "The radius of a stop",
  from: "The start",
  to: "The end",
};

/** @param {string} detail @param {string} field */
export function rewordError(detail, field) {
  const label = LABELS[field];
  if (!label || !detail.startsWith(`${field} `)) return detail;
  const rest = detail.slice(field.length);
  if (field.endsWith("Ms")) return label + rest.replace(/\b(\d+)( milliseconds)?\b/g, (_, ms) => formatPeriod(Number(ms)));
  if (field !== "from" && field !== "to") return label + rest;
  return label + rest.replace(/\d{4}-[\d-]+T[\d:.]+Z/g, (time) => formatTime(Date.parse(time))).replace(/\b(after|before) (to|from)\b/, (_, order, other) => `${order} ${LABELS[other]?.toLowerCase()}`);
}
