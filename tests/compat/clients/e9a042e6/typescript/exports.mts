// Every export, option and member beyond those of e96d2aa9. It passes by type-checking.

import type {
  BatchOperation, Client, CountOptions, Entry, Events, HistoryOptions, HistoryRuleOptions, Hit, MoveOperation, MoveOptions, MoveResult,
  NearbyOptions, NomadError, OperationResult, Point, QueryOptions, RefusedMove, Sample, Settings, SilenceOptions, StoredObject, Trigger,
  TriggerOptions, WatchEvent,
} from "nomad-store";

type Optional<T> = T | undefined;

export const settings: Settings = { routeFast: true };
export const move: MoveOptions = { patch: { a: 1 } };
export const operation: MoveOperation = {
  op: "move", id: "id", position: [1, 2], patch: { a: 1 }, ttl: 1, upsert: true, detail: new Uint8Array(), recordedAt: 1,
};
export const operations: BatchOperation[] = [operation, { op: "get", id: "id" }];
export const count: CountOptions = { maxAgeMs: 1 };
export const query: QueryOptions = { maxAgeMs: 1 };
export const nearby: NearbyOptions = { maxAgeMs: 1 };
export const range: HistoryOptions = { start: 1, end: 2, timeoutMs: 1 };
export const historyRule: HistoryRuleOptions = { subjects: "van:", retentionMs: 1, minIntervalMs: 1, into: "tracks:", timeoutMs: 1 };
export const rule: TriggerOptions = {
  subjects: "van:", fences: "site:", silentMs: 1, secretOverlapMs: 1, webhookTimeoutMs: 1, webhookConcurrency: 1,
};
export const silence: SilenceOptions = { subjects: "van:", silentMs: 1, kinds: ["silent", "resumed"] };
export const silenceWithFences: SilenceOptions = { ...rule, fences: "site:", silentMs: 1 };

export async function calls(store: Client): Promise<void> {
  await store.report("id", [1, 2], move) satisfies MoveResult;
  await store.batch(operations) satisfies OperationResult[];
  await store.count(undefined, { prefix: "a" }) satisfies number;
  (await store.positions()).send("id", [1, 2], { recordedAt: 1 });
  await store.putTrigger("name", silence) satisfies Trigger;
  const events: Events = store.events("name");
  events.acknowledge() satisfies Promise<void>;
  await store.putHistoryRule("name", historyRule) satisfies boolean;
  await store.deleteHistoryRule("name", { timeoutMs: 1 }) satisfies boolean;
  store.history("id", range) satisfies AsyncGenerator<Sample, void>;
  await store.positionAt("id", 1, { timeoutMs: 1 }) satisfies Optional<Sample>;
  await store.eraseHistory("id", range) satisfies number;
}

export function positionMembers(object: StoredObject, entry: Entry, hit: Hit, change: WatchEvent, sample: Sample): void {
  [object.positionTime, entry.positionTime, hit.positionTime, change.positionTime] satisfies Optional<number>[];
  sample.time satisfies number;
  sample.position satisfies Point;
  sample.detail satisfies Optional<Uint8Array>;
}

export function moveMembers(moved: MoveResult, result: OperationResult, refused: RefusedMove, error: NomadError): void {
  moved.ignored satisfies boolean;
  result.ignored satisfies Optional<boolean>;
  refused.position satisfies Optional<Point>;
  error.position satisfies Optional<{ x: number; y: number; z?: number }>;
}

export function triggerMembers(trigger: Trigger): void {
  [trigger.silentMs, trigger.stuckCount, trigger.webhookConcurrency] satisfies Optional<number | null>[];
  trigger.webhookTimeout satisfies Optional<string | null>;
  trigger.warnings satisfies Optional<string[] | null>;
  trigger.stuck satisfies Optional<{ subject: string; event: string; status: number; attempts: number }[] | null>;
}
