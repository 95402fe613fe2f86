// Checks the options of a call. Without a compiler, a misspelt condition would be ignored.

import { Invalid } from "./errors.js";

/** The options that are not checked where they are used, by their types. */
const TYPES: Record<string, string | undefined> = {
  mustExist: "boolean", mustNotExist: "boolean", upsert: "boolean", values: "boolean", snapshot: "boolean", discover: "boolean", pipeline: "boolean",
  routeFast: "boolean", clamp: "boolean",
  prefix: "string", where: "string", orderBy: "string", pointer: "string", resume: "string", onChange: "function",
  radius: "number", minZ: "number", maxZ: "number", maxHz: "number", margin: "number", dwellMs: "number", silentMs: "number", recordedAt: "number",
  start: "number", end: "number", fences: "string", pairBy: "string", until: "string", hours: "string", timeZone: "string",
  stopMs: "number", stopRadius: "number", gapMs: "number", maxAccuracy: "number", spikeSpeed: "number", exitBuffer: "number",
};

const CONDITION = ["if", "near", "ifVersion", "mustExist", "mustNotExist"];
const FILTER = ["prefix", "where", "minZ", "maxZ"];
const QUERY = [...FILTER, "orderBy", "limit", "values", "pageSize"];
const VIEW = [...FILTER, "ids", "area", "values", "maxHz", "rings", "margin", "dwellMs"];
const MOVE = ["patch", "ttl", "upsert", "detail", "recordedAt"];
const SEARCH = ["id", "prefix", "start", "end", "maxAccuracy", "spikeSpeed", "pageSize"];

/** The options of each call, besides `mode` and `timeoutMs`. */
const OPTIONS = {
  Client: ["attemptTimeoutMs", "resendWindowMs", "discover", "pipeline", "routeFast", "token", "ca"],
  get: [], check: [], update: [], batch: [], transaction: [], flush: [], world: [], whoami: [],
  put: [...CONDITION, "contentType", "ttl", "position"],
  delete: CONDITION,
  increment: [...CONDITION, "by", "pointer", "min", "max", "clamp", "ttl"],
  patch: [...CONDITION, "ttl"],
  touch: CONDITION,
  move: MOVE,
  report: MOVE,
  heartbeat: ["patch", "ttl", "upsert", "recordedAt"],
  list: ["prefix", "where", "orderBy", "noHistory", "pageSize"],
  nearby: [...QUERY, "radius", "maxAgeMs"],
  within: [...QUERY, "maxAgeMs"],
  intersects: QUERY,
  count: [...FILTER, "maxAgeMs"],
  watch: [...VIEW, "snapshot", "kinds", "resume"],
  view: [...VIEW, "onChange"],
  positions: ["upsert"],
  hold: ["graceMs"],
  release: [],
  send: ["detail", "recordedAt"],
  putTrigger: ["subjects", "fences", "pairBy", "where", "until", "hours", "timeZone", "fields", "kinds", "dwellMs", "silentMs", "exitBuffer", "retentionMs", "webhook", "secret", "secretOverlapMs", "webhookTimeoutMs", "webhookConcurrency", "webhookHeaders"],
  deleteTrigger: [],
  putHistoryRule: ["subjects", "retentionMs", "minIntervalMs", "into", "fields"],
  deleteHistoryRule: [],
  history: ["start", "end"],
  positionAt: [],
  partialHistory: ["start", "end"],
  partialPositionAt: [],
  trips: [...SEARCH, "stopMs", "stopRadius", "gapMs", "fences"],
  tripTotals: [...SEARCH, "groupBy", "timeZone", "stopMs", "stopRadius", "gapMs"],
  visitTotals: [...SEARCH, "groupBy", "timeZone", "area", "fences", "exitBuffer"],
  visits: [...SEARCH, "area", "fences", "exitBuffer"],
  eraseHistory: ["start", "end"],
  forget: ["rewrite", "waitMs"],
  events: ["pageSize", "leaseMs"],
} satisfies Record<string, string[]>;

/** The types of these calls' options extend each other, so one object may serve several. */
function inheritedOptions(call: string): string[] {
  if (call === "view") return OPTIONS.watch;
  return ["list", "within", "intersects", "count"].includes(call) ? OPTIONS.nearby : [];
}

/** The members of an operation that are arguments of the single call. */
const ARGUMENTS: Record<string, string[] | undefined> = { put: ["value"], patch: ["patch"], touch: ["ttl"], move: ["position"] };

function check(call: string, options: unknown, names: readonly string[]): void {
  const known = [...new Set(names)];
  if (Object.prototype.toString.call(options) !== "[object Object]") {
    throw new Invalid(`the options of ${call} are ${Array.isArray(options) ? "an array" : `a ${typeof options}`}; give an object such as {${known.join(", ")}}`);
  }
  for (const [name, value] of Object.entries(options as object)) {
    if (value === undefined) continue;
    if (!known.includes(name)) throw new Invalid(`${call} has no option ${JSON.stringify(name)}; it has ${known.join(", ")}`);
    const type = TYPES[name];
    if (type && value !== null && (typeof value !== type || Number.isNaN(value))) throw new Invalid(`${name} of ${call} must be a ${type}`);
  }
}

/** `mode` is accepted everywhere, so that calls can share an object of options. */
export function checkOptions(call: keyof typeof OPTIONS, options: unknown): void {
  check(call, options, [...OPTIONS[call], ...inheritedOptions(call), "mode", "timeoutMs"]);
}

export function checkOperations(operations: unknown): void {
  if (!Array.isArray(operations)) throw new Invalid("the operations must be an array of objects such as {op, id}");
  for (const operation of operations as ({ op?: string } | null)[]) {
    const op = operation?.op ?? "", options = Object.hasOwn(OPTIONS, op) ? OPTIONS[op as keyof typeof OPTIONS] : [];
    check(op ? `the operation ${op}` : "an operation", operation, ["op", "id", ...CONDITION, ...options, ...ARGUMENTS[op] ?? []]);
  }
}
