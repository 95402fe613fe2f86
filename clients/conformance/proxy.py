"""A proxy before one node, which fails requests as a script says."""

import contextlib
import http.client
import json
import select
import socket
import threading
from collections import deque
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from nodes import PATIENCE_S

CODES = {
    412: "FAILED_PRECONDITION",
    429: "RESOURCE_EXHAUSTED",
    503: "UNAVAILABLE",
    504: "DEADLINE_EXCEEDED",
}
TEXT_FRAME = 0x81
END = b'{"end":{"code":"UNAVAILABLE","detail":"injected"}}'


def forward(exchange):
    exchange.reply(*exchange.ask_node())


def lose_request(exchange):
    exchange.close_connection = True


def lose_response(exchange):
    exchange.ask_node()
    exchange.close_connection = True


def withhold_response(exchange):
    """Sends nothing until the client gives up."""
    lose_response(exchange)
    select.select([exchange.connection], [], [], PATIENCE_S)


def problem(status, *, is_executed=False, retry_after=1):
    def fault(exchange):
        if is_executed:
            exchange.ask_node()
        members = {"type": "about:blank", "title": "Injected", "detail": "injected"}
        members |= {"status": status, "code": CODES[status], "requestId": "1" * 32}
        headers = [("content-type", "application/problem+json"), ("retry-after", retry_after)]
        exchange.reply(status, headers, json.dumps(members).encode())

    return fault


def lose_response_during(work):
    def fault(exchange):
        lose_response(exchange)
        work()

    return fault


def bad_gateway(exchange):
    exchange.ask_node()
    exchange.reply(502, [("content-type", "text/html")], b"<h1>Bad Gateway</h1>")


class Proxy(ThreadingHTTPServer):
    """Each request takes the next fault of `script`; without one, it is forwarded."""

    def __init__(self, node):
        super().__init__(("127.0.0.1", 0), _Exchange)
        self.node = node
        self.address = f"127.0.0.1:{self.server_port}"
        self.script = deque()
        self.writes = []
        """The idempotency key and body of each request but the GETs."""
        self.has_sockets = True
        """If false, WebSockets are cut and refused."""
        self.loses_results = False
        """If true, a pipeline is cut when its first result arrives."""
        self.ends_pipelines = False
        """If true, a pipeline ends as at a node that stops before it has read a message."""
        self.turns_404_into_503 = False
        """If true, a pipeline's result 404 becomes 503."""
        self.open_sockets = set()
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()

    def stop(self):
        self.has_sockets = False
        self.shutdown()
        self.server_close()


class _Exchange(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self):
        with contextlib.suppress(ConnectionError):
            super().handle()
        self.server.open_sockets.discard(self)

    def log_message(self, *_):
        pass

    def serve(self):
        if "upgrade" in self.headers:
            return self.relay()
        self.body = self.rfile.read(int(self.headers.get("content-length", 0)))
        if self.command != "GET":
            self.server.writes.append((self.headers["nomad-request-id"], self.body))
        fault = self.server.script.popleft() if self.server.script else forward
        fault(self)

    do_GET = do_PUT = do_POST = do_PATCH = do_DELETE = serve

    def ask_node(self):
        with contextlib.closing(http.client.HTTPConnection(self.server.node.address)) as node:
            node.request(self.command, self.path, self.body, dict(self.headers))
            response = node.getresponse()
            return response.status, response.getheaders(), response.read()

    def reply(self, status, headers, body):
        self.send_response_only(status)
        for name, value in headers:
            if name.lower() not in ("content-length", "transfer-encoding", "connection"):
                self.send_header(name, value)
        if status != 204:
            self.send_header("content-length", len(body))
        self.end_headers()
        self.wfile.write(body)

    def relay(self):
        self.close_connection = True
        self.server.open_sockets.add(self)
        with socket.create_connection(("127.0.0.1", self.server.node.port)) as node:
            lines = [self.requestline, *map(": ".join, self.headers.items()), "", ""]
            node.sendall("\r\n".join(lines).encode())
            other = {node: self.connection, self.connection: node}
            while self.server.has_sockets:
                for source in select.select(other, [], [], 0.01)[0]:
                    if not (data := source.recv(65536)) or not self.server.has_sockets:
                        return
                    if self.server.loses_results and b'{"results"' in data:
                        return
                    if self.server.turns_404_into_503 and source is node:
                        data = data.replace(b'"status":404', b'"status":503')
                    if self.server.ends_pipelines and source is self.connection:
                        source.sendall(bytes([TEXT_FRAME, len(END)]) + END)
                    else:
                        other[source].sendall(data)
