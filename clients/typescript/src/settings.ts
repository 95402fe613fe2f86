import { Invalid } from "./errors.js";

export type Mode = "safe" | "fast";

export interface Settings {
  /** The mode of reads and writes; default `safe`. */
  mode?: Mode;
  /** The deadline of a call with all its attempts, and of each page of an iterator; default 15 s. */
  timeoutMs?: number;
  /** The limit of one attempt; default 5 s. */
  attemptTimeoutMs?: number;
  /** How long a write with an unknown outcome is resent; default 5 s, 0 = never. */
  resendWindowMs?: number;
  /** Whether to use the network's other nodes too; default true. Turn it off behind a proxy. */
  discover?: boolean;
  /** Whether concurrent calls share a WebSocket; default true. */
  pipeline?: boolean;
  /** Whether calls in mode fast go to their objects' homes too; default false. A read may then miss the last fast write. */
  routeFast?: boolean;
  /** A bearer token, or a callback that returns one and is called again when a node refuses it. */
  token?: string | (() => string | Promise<string>);
  /** The authority to trust, in PEM. A browser ignores it. */
  ca?: string;
}

export interface CallOptions {
  timeoutMs?: number;
}

export interface ModeOptions extends CallOptions {
  mode?: Mode;
}

/** A longer timer would fire at once. */
const DURATION_MAX_MS = 2 ** 31 - 1;

export function checkDuration(name: string, durationMs: number, leastMs = 1): number {
  if (typeof durationMs === "number" && durationMs >= leastMs && durationMs <= DURATION_MAX_MS) return durationMs;
  throw new Invalid(`${name} is ${durationMs}, but must be ${leastMs} to ${DURATION_MAX_MS} milliseconds`);
}

export function checkMode<M extends string>(mode: M, allowed: readonly string[] = ["safe", "fast"]): M {
  if (allowed.includes(mode)) return mode;
  throw new Invalid(`mode is ${JSON.stringify(mode)}, but must be ${allowed.join(" or ")}`);
}
