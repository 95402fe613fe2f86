// Keeps a client in the network that it first reached. clients/README.md has the rules.

import { reasonOf, warn } from "./errors.js";
import type { Exchange, HttpRequest, Platform, Socket, SocketHandlers } from "./platform.js";
import type { Scope } from "./scope.js";
import { toText } from "./values.js";
import type { components } from "./wire.js";

const CLOSE_ABNORMAL = 1006;

function nodeIdOf(health: Uint8Array): string {
  try {
    return (JSON.parse(toText(health)) as { nodeId: string }).nodeId;
  } catch {
    return "";
  }
}

/** A platform that sends to a discovered address only if that leads to a listed node. */
export class Network implements Platform {
  readonly routes: boolean | undefined;
  readonly #platform: Platform;
  readonly #given: readonly string[];
  readonly #scope: Scope;
  readonly #timeoutMs: number;
  #nodeIds = new Set<string>();
  /** The node ids, group names and network id of the last list. Each alone may change. */
  #identifiers = new Set<string>();

  constructor(platform: Platform, given: readonly string[], scope: Scope, timeoutMs: number) {
    this.routes = platform.routes;
    this.#platform = platform;
    this.#given = given;
    this.#scope = scope;
    this.#timeoutMs = timeoutMs;
  }

  get isClosing(): boolean {
    return this.#platform.isClosing === true;
  }

  /** Records a list of nodes, unless it is empty or that of another network. */
  accept({ network, groups }: components["schemas"]["Groups"]): boolean {
    const listed = groups.filter(({ nodes }) => nodes.length > 0);
    const nodeIds = listed.flatMap(({ nodes }) => nodes).map(({ node }) => node);
    if (nodeIds.length === 0) return false;
    const identifiers = [...nodeIds, ...listed.map(({ name }) => name), ...network ? [network] : []];
    if (this.#identifiers.size > 0 && !identifiers.some((identifier) => this.#identifiers.has(identifier))) {
      warn("a given address now leads to another network; create a new client");
      return false;
    }
    this.#nodeIds = new Set(nodeIds);
    this.#identifiers = new Set(identifiers);
    return true;
  }

  request(request: HttpRequest): Exchange {
    return this.#platform.request(this.#isGiven(request.url) ? request : { ...request, check: () => this.#check(request.url) });
  }

  openSocket(url: string, protocols: string[], handlers: SocketHandlers): Socket {
    const httpUrl = url.replace(/^ws/, "http");
    if (this.#isGiven(httpUrl)) return this.#platform.openSocket(url, protocols, handlers);
    let socket: Socket | undefined, isClosed = false;
    this.#check(httpUrl).then(() => {
      if (isClosed) throw new Error("the stream was closed");
      socket = this.#platform.openSocket(url, protocols, handlers);
    }).catch((error: unknown) => handlers.onClose(CLOSE_ABNORMAL, reasonOf(error)));
    return {
      send: (text) => socket?.send(text),
      close: () => {
        isClosed = true;
        socket?.close();
      },
      setPaused: (isPaused) => socket?.setPaused?.(isPaused),
    };
  }

  close(): void {
    this.#platform.close();
  }

  #isGiven(url: string): boolean {
    return this.#given.some((origin) => url.startsWith(`${origin}/`));
  }

  async #check(url: string): Promise<void> {
    // A pooled connection could lead to the former owner of the address.
    const exchange = this.#platform.request({ method: "GET", url: new URL("/healthz", url).href, headers: {}, isUnpooled: true });
    const response = await this.#scope.wait(exchange.response, this.#timeoutMs);
    if (!response) {
      exchange.abort();
      throw new Error(`no response within ${this.#timeoutMs} ms`);
    }
    if (!this.#nodeIds.has(nodeIdOf(response.body))) throw new Error("the address leads to no known node of this client's network");
  }
}
