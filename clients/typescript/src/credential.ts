import { Unauthenticated } from "./errors.js";
import type { Settings } from "./settings.js";

/** What both a header and a WebSocket's subprotocol allow. A platform's own error would quote the token. */
const TOKEN_FORM = /^[\w.~+-]*$/;

/** Caches the bearer token, which is empty if there is none. */
export class Credential {
  readonly #source: Settings["token"];
  #pending: Promise<string> | undefined;
  #cached: string | undefined;

  constructor(source: Settings["token"]) {
    this.#source = source;
  }

  /** Concurrent calls share one call of the callback. */
  async token(): Promise<string> {
    return this.#cached ?? await (this.#pending ??= this.#load().finally(() => this.#pending = undefined));
  }

  /** Forgets a token that a node has refused, and returns whether there can be another. */
  invalidate(token: string): boolean {
    if (this.#cached === token) this.#cached = undefined;
    return typeof this.#source === "function";
  }

  /** Makes the next call ask again, after the callback has not returned in time. */
  abandon(): void {
    this.#pending = undefined;
  }

  async #load(): Promise<string> {
    let token;
    try {
      token = typeof this.#source === "function" ? await this.#source() : this.#source ?? "";
    } catch (cause) {
      throw new Unauthenticated("the token callback has failed; see the cause", { cause });
    }
    if (typeof token === "string" && TOKEN_FORM.test(token.trim())) return this.#cached = token.trim();
    throw new Unauthenticated("the token is malformed; give the output of `nomad token create`");
  }
}
