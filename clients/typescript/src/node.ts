// The entry point for Node.js. Its `fetch` takes no authority and hides whether a request was sent,
// and version 20 has no `WebSocket`.

import http from "node:http";
import https from "node:https";
import { buffer } from "node:stream/consumers";

import { WebSocket } from "ws";

import { BaseClient } from "./client.js";
import type { Exchange, HttpRequest, HttpResponse, Platform, Socket, SocketHandlers } from "./platform.js";
import type { Settings } from "./settings.js";

export * from "./exports.js";

/** Idle connections close well before a node would close them, which could cut off a request. */
const POOL = { keepAlive: true, maxSockets: 256, timeout: 30_000 };

class NodePlatform implements Platform {
  readonly routes = true;
  readonly #ca: string | undefined;
  readonly #plain = new http.Agent(POOL);
  readonly #secure: https.Agent;

  constructor(ca: string | undefined) {
    this.#ca = ca;
    this.#secure = new https.Agent({ ...POOL, ca });
  }

  request({ method, url, headers, body }: HttpRequest): Exchange {
    const isSecure = url.startsWith("https:");
    const request = (isSecure ? https : http).request(url, { method, headers, agent: isSecure ? this.#secure : this.#plain });
    const response = new Promise<HttpResponse>((resolve, reject) => {
      request.on("error", reject).on("response", (incoming) => {
        const header = (name: string) => incoming.headers[name]?.toString();
        // The copy is a plain array, as in a browser, and shares no memory with other buffers.
        buffer(incoming).then((bytes) => resolve({ status: incoming.statusCode ?? 0, header, body: new Uint8Array(bytes) }), reject);
      });
    });
    const exchange = { response, maybeSent: false, abort: () => void request.destroy() };
    request.on("socket", (socket) => {
      if (socket.connecting) socket.once(isSecure ? "secureConnect" : "connect", () => exchange.maybeSent = true);
      else exchange.maybeSent = true;
    });
    request.end(body);
    return exchange;
  }

  openSocket(url: string, protocols: string[], { onOpen, onMessage, onClose }: SocketHandlers): Socket {
    const socket = new WebSocket(url, protocols, { ca: this.#ca, perMessageDeflate: false });
    let failure = "";
    socket.on("open", onOpen);
    socket.on("message", (data: Buffer) => onMessage(data.toString()));
    socket.on("error", (error) => failure = error.message);
    socket.on("close", (code, reason) => onClose(code, reason.toString() || failure));
    return {
      send: (text) => socket.send(text),
      close: () => socket.terminate(),
      setPaused: (isPaused) => isPaused ? socket.pause() : socket.resume(),
    };
  }

  close(): void {
    this.#plain.destroy();
    this.#secure.destroy();
  }
}

export class Client extends BaseClient {
  constructor(address: string | readonly string[], settings: Settings = {}) {
    super(address, settings, new NodePlatform(settings.ca));
  }
}
