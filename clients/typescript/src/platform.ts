// What the client needs from Node.js or a browser.

export interface HttpRequest {
  method: string;
  url: string;
  headers: Record<string, string>;
  body?: Uint8Array<ArrayBuffer>;
  /** Must succeed before anything is sent on a new connection. A browser hides its connections, so there it precedes each request. */
  check?: () => Promise<void>;
  /** Whether to use a connection of its own, where the platform allows that. */
  isUnpooled?: boolean;
}

export interface HttpResponse {
  status: number;
  /** Takes a name in lower case. */
  header(name: string): string | undefined;
  body: Uint8Array;
}

export interface Exchange {
  response: Promise<HttpResponse>;
  /** False only if it is certain that no byte of the request has left. */
  readonly maybeSent: boolean;
  abort(): void;
}

export interface SocketHandlers {
  onOpen: () => void;
  onMessage: (text: string) => void;
  /** Also called if the socket never opens. */
  onClose: (code: number, reason: string) => void;
}

export interface Socket {
  send(text: string): void;
  close(): void;
  /** Stops or resumes reading. A browser cannot. */
  setPaused?(isPaused: boolean): void;
}

export interface Platform {
  /** Whether calls are routed. In a browser they are not: other nodes may not allow the page's origin. */
  readonly routes?: boolean;
  /** Whether the page is closing, so that it receives no further response. */
  readonly isClosing?: boolean;
  request(request: HttpRequest): Exchange;
  openSocket(url: string, protocols: string[], handlers: SocketHandlers): Socket;
  close(): void;
}
