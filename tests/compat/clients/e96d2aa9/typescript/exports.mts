// Every export, option and member beyond those of 28ebe2e5. It passes by type-checking.

import { Client, bind } from "nomad-store";
import type {
  Area, Around, CountOptions, Entry, EventsOptions, FilterValue, Hit, ListedObject, ListOptions, MoveOptions, NearbyOptions, Point,
  PositionStreamOptions, QueryOptions, StoredObject, Trigger, TriggerEvent, TriggerOptions, ViewOptions, WatchEvent, WatchOptions,
} from "nomad-store";

type Optional<T> = T | undefined;

export const parameters: FilterValue[] = ["text", 1, 1n, true];
export const where: string = bind("a = ? AND b IN ?", 1, parameters);
export const move: MoveOptions = { detail: new Uint8Array(), recordedAt: 1 };
export const list: ListOptions = { where, orderBy: "a" };
export const count: CountOptions = { where, minZ: 0, maxZ: 1 };
export const query: QueryOptions = { where, orderBy: "a", minZ: 0, maxZ: 1 };
export const nearby: NearbyOptions = { where, orderBy: "a", minZ: 0, maxZ: 1 };
export const view: ViewOptions = { where, minZ: 0, maxZ: 1, rings: [{ radius: 1, hz: 1 }], dwellMs: 1, onChange: (_: WatchEvent) => {} };
export const watch: WatchOptions = { where, minZ: 0, maxZ: 1, rings: [{ radius: 1, hz: 1 }], resume: "bookmark" };
export const stream: PositionStreamOptions = { upsert: true, timeoutMs: 1 };
export const events: EventsOptions = { pageSize: 1, leaseMs: 1, timeoutMs: 1 };
export const rule: TriggerOptions = {
  subjects: "van:", fences: "site:", where, kinds: ["enter", "exit", "dwell"], dwellMs: 1, exitBuffer: 1, retentionMs: 1,
  webhook: "url", secret: "secret", timeoutMs: 1,
};

export async function calls(store: Client, area: Area, around: Around): Promise<void> {
  store.intersects(area, query) satisfies AsyncGenerator<Hit, void>;
  store.intersects([1, 2]) satisfies AsyncGenerator<Hit, void>;
  await store.putTrigger("name", rule) satisfies Trigger;
  await store.deleteTrigger("name", { timeoutMs: 1 }) satisfies boolean;
  store.events("name", events) satisfies AsyncGenerator<TriggerEvent, void>;
  store.watch(watch).bookmark satisfies Optional<string>;
  for (const follower of [store.watch(watch), await store.view(view)]) {
    follower.setArea(area);
    follower.setArea(around);
  }
  (await store.positions(stream)).send("id", [1, 2], { detail: new Uint8Array() });
}

export function members(object: StoredObject, listed: ListedObject, entry: Entry, hit: Hit, change: WatchEvent): void {
  [object.detail, entry.detail, change.detail] satisfies Optional<Uint8Array>[];
  [listed.sortKey, hit.sortKey] satisfies Optional<number | string>[];
}

export function triggerMembers(trigger: Trigger, event: TriggerEvent): void {
  [trigger.name, trigger.subjects, trigger.fences, trigger.retention] satisfies string[];
  [trigger.dwellMs, trigger.exitBuffer, trigger.fenceCount, trigger.invalidFenceCount, trigger.lagMs, trigger.waiting] satisfies number[];
  [trigger.where, trigger.webhook, trigger.webhookError, trigger.secret] satisfies Optional<string | null>[];
  [trigger.kinds, trigger.missing] satisfies string[][];
  trigger.invalidFences satisfies { id: string; reason: string }[];
  trigger.ready satisfies boolean;
  [event.id, event.kind, event.subject, event.cause] satisfies string[];
  [event.time, event.sequence] satisfies number[];
  event.fence satisfies Optional<string>;
  event.position satisfies Optional<Point>;
  event.detail satisfies Optional<Uint8Array>;
  event.count satisfies Optional<number>;
}
