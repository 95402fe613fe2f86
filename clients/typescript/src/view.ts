// The state of a watch as a map.

import { Unavailable, reasonOf, warn } from "./errors.js";
import type { Area, Around } from "./geometry.js";
import { type Entry, withDecoders } from "./objects.js";
import type { Transport } from "./transport.js";
import { Watch, type WatchEvent, type WatchOptions } from "./watch.js";

export interface ViewOptions extends Omit<WatchOptions, "snapshot" | "kinds" | "resume"> {
  /** Gets each event, from the first of the snapshot, after the view has applied it. */
  onChange?: (event: WatchEvent) => void;
}

/** The selected objects by id, updated in the background. If its watch fails for good, reading it throws that error. */
export class View implements Iterable<[string, Entry]> {
  readonly #watch: Watch;
  readonly #entries = new Map<string, Entry>();
  /** The ids that the running snapshot has not confirmed yet. */
  #unconfirmed = new Set<string>();
  #hasSnapshot = false;
  #hasCaughtUp = false;
  #isDegraded = false;
  #failure: Error | undefined;

  private constructor(watch: Watch) {
    this.#watch = watch;
  }

  static async open(transport: Transport, options: ViewOptions): Promise<View> {
    const deadline = transport.deadline(options);
    const view = new View(new Watch(transport, { ...options, snapshot: true, kinds: undefined, resume: undefined }));
    // The watch has the same deadline and knows the cause, so it gets a moment to report first.
    await transport.scope.wait(new Promise<void>((resolve) => void view.#follow(resolve, options.onChange)), deadline.remainingMs + 50);
    if (view.#hasSnapshot) return view;
    view.close();
    throw view.#failure ?? new Unavailable("the view has not received its snapshot before its deadline");
  }

  /** False while the view reconnects, rebuilds its snapshot or is degraded, and once it is closed. */
  get isCurrent(): boolean {
    return this.#hasCaughtUp && !this.#isDegraded;
  }

  get size(): number {
    return this.#read().size;
  }

  get(id: string): Entry | undefined {
    return this.#read().get(id);
  }

  has(id: string): boolean {
    return this.#read().has(id);
  }

  keys(): IterableIterator<string> {
    return this.#read().keys();
  }

  values(): IterableIterator<Entry> {
    return this.#read().values();
  }

  [Symbol.iterator](): IterableIterator<[string, Entry]> {
    return this.#read().entries();
  }

  /** Replaces the area. If the node refuses that, the view fails. */
  setArea(area: Area | Around): void {
    this.#watch.setArea(area);
  }

  close(): void {
    this.#hasCaughtUp = false;
    this.#watch.close();
  }

  #read(): Map<string, Entry> {
    if (this.#failure) throw this.#failure;
    return this.#entries;
  }

  /** Calls `onSettled` at the end of each snapshot, and of the watch. */
  async #follow(onSettled: () => void, onChange: ViewOptions["onChange"]): Promise<void> {
    try {
      for await (const event of this.#watch) {
        this.#apply(event);
        try {
          onChange?.(event);
        } catch (error) {
          warn(`onChange has thrown: ${reasonOf(error)}`);
        }
        if (event.kind === "snapshotEnd") onSettled();
      }
    } catch (error) {
      this.#failure = error as Error;
    }
    this.#hasCaughtUp = false;
    onSettled();
  }

  #apply({ kind, id = "", version, position, positionTime, detail, value, distance }: WatchEvent): void {
    switch (kind) {
      case "put": case "enter": case "inside": case "move": {
        const last = kind === "move" ? this.#entries.get(id) : undefined;
        this.#entries.set(id, withDecoders({ id, version: version ?? last?.version, position, value: value ?? last?.value, distance, ...detail && { detail }, ...positionTime && { positionTime } }));
        this.#unconfirmed.delete(id);
        break;
      }
      case "delete": case "expire": case "exit":
        this.#entries.delete(id);
        break;
      case "gap":
        this.#unconfirmed = new Set(this.#entries.keys());
        this.#hasCaughtUp = false;
        break;
      case "snapshotEnd":
        this.#unconfirmed.forEach((gone) => this.#entries.delete(gone));
        this.#unconfirmed.clear();
        this.#hasSnapshot = this.#hasCaughtUp = true;
        break;
      case "disconnected":
        // The next link reports whether it is degraded.
        this.#hasCaughtUp = this.#isDegraded = false;
        break;
      case "degraded": case "recovered":
        this.#isDegraded = kind === "degraded";
    }
  }
}
