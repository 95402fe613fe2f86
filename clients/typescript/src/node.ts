// The entry point for Node.js. Its `fetch` takes no authority and hides whether a request was sent,
// and its `WebSocket` takes no authority and cannot pause.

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
  /** The connections that have passed a request's check. */
  readonly #checked = new WeakSet<object>();

  constructor(ca: string | undefined) {
    this.#ca = ca;
    this.#secure = new https.Agent({ ...POOL, ca });
  }

  request({ method, url, headers, body, check, isUnpooled }: HttpRequest): Exchange {
    const isSecure = url.startsWith("https:"), pool = isSecure ? this.#secure : this.#plain;
    const request = (isSecure ? https : http).request(url, { method, headers, ...isUnpooled ? { agent: false, ca: this.#ca } : { agent: pool } });
    const response = new Promise<HttpResponse>((resolve, reject) => {
      request.on("error", reject).on("response", (incoming) => {
        const header = (name: string) => incoming.headers[name]?.toString();
        // The copy is a plain array, as in a browser, and shares no memory with other buffers.
        buffer(incoming).then((bytes) => resolve({ status: incoming.statusCode ?? 0, header, body: new Uint8Array(bytes) }), reject);
      });
    });
    let isConnected = false;
    request.on("socket", (socket) => {
      if (socket.connecting) socket.once(isSecure ? "secureConnect" : "connect", () => isConnected = true);
      else isConnected = true;
      if (!check || this.#checked.has(socket)) return void request.end(body);
      check().then(() => {
        this.#checked.add(socket);
        request.end(body);
      }, (error: Error) => request.destroy(error));
    });
    return {
      response,
      get maybeSent() {
        return isConnected && request.writableEnded;
      },
      abort: () => void request.destroy(),
    };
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
