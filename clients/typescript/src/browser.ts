// The entry point for browsers, and the type declarations of both entry points.

import { BaseClient } from "./client.js";
import type { Platform } from "./platform.js";
import type { Settings } from "./settings.js";

export * from "./exports.js";

let isClosing = false;
// With `capture`, this precedes the page's own listeners.
if (typeof addEventListener === "function") {
  for (const type of ["pagehide", "pageshow"]) addEventListener(type, () => isClosing = type === "pagehide", { capture: true });
}

const browser: Platform = {
  get isClosing() {
    return isClosing;
  },

  request({ method, url, headers, body, check }) {
    const controller = new AbortController();
    // With `keepalive`, a page can delete its objects as it closes.
    const options = { method, headers, body, signal: controller.signal, keepalive: method === "DELETE" };
    let maybeSent = false;
    const send = () => {
      maybeSent = true;
      return fetch(url, { ...options, cache: "no-store", redirect: "manual" });
    };
    const response = (check ? check().then(send) : send()).then(async (incoming) => ({
      status: incoming.status,
      header: (name: string) => incoming.headers.get(name) ?? undefined,
      body: new Uint8Array(await incoming.arrayBuffer()),
    }));
    return {
      response,
      get maybeSent() {
        return maybeSent;
      },
      abort: () => controller.abort(),
    };
  },

  openSocket(url, protocols, { onOpen, onMessage, onClose }) {
    const socket = new WebSocket(url, protocols);
    socket.onopen = onOpen;
    socket.onmessage = ({ data }) => onMessage(String(data));
    socket.onclose = ({ code, reason }) => onClose(code, reason);
    return socket;
  },

  close() {},
};

/** A client of a nomad network. */
export class Client extends BaseClient {
  /**
   * Creates a client, and sends nothing.
   * @param address one or several of `host:port`, `http://host:port` and `https://host:port`
   */
  constructor(address: string | readonly string[], settings: Settings = {}) {
    super(address, settings, browser);
  }
}
