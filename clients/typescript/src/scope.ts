// Cancellation and waiting.

const BACKOFF_BASE_MS = 10;
const BACKOFF_MAX_MS = 1000;

/** Returns the wait after a number of failed attempts: exponential, with full jitter. */
export const backoffMs = (failures: number): number => Math.random() * Math.min(BACKOFF_BASE_MS * 2 ** failures, BACKOFF_MAX_MS);

/** The lifetime of a client or a stream. Closing it ends its waits and closes its children. */
export class Scope {
  isClosed = false;
  readonly #hooks = new Set<() => void>();

  /** Runs `hook` when the scope closes, or at once if it has. Returns a function that cancels this. */
  onClose(hook: () => void): () => void {
    if (this.isClosed) hook();
    else this.#hooks.add(hook);
    return () => this.#hooks.delete(hook);
  }

  child(): Scope {
    const child = new Scope();
    child.onClose(this.onClose(() => child.close()));
    return child;
  }

  close(): void {
    if (this.isClosed) return;
    this.isClosed = true;
    this.#hooks.forEach((hook) => hook());
    this.#hooks.clear();
  }

  /** Waits for a promise. Returns undefined if the time is up or the scope closes first. */
  async wait<T>(promise: Promise<T>, timeoutMs: number): Promise<T | undefined> {
    let giveUp = () => {};
    const ended = new Promise<undefined>((resolve) => giveUp = () => resolve(undefined));
    const timer = setTimeout(giveUp, Math.max(Math.ceil(timeoutMs), 0)), forget = this.onClose(giveUp);
    try {
      return await Promise.race([promise, ended]);
    } finally {
      clearTimeout(timer);
      forget();
    }
  }

  async sleep(durationMs: number): Promise<void> {
    await this.wait(new Promise(() => {}), durationMs);
  }
}

export class Deadline {
  readonly #end: number;

  constructor(timeoutMs: number) {
    this.#end = performance.now() + timeoutMs;
  }

  get remainingMs(): number {
    return this.#end - performance.now();
  }
}
