"""A TCP relay, which stands for a tunnel, or for an address that changes hands."""

import contextlib
import socket
import threading
from socketserver import BaseRequestHandler, ThreadingTCPServer

from nodes import free_port


class Relay(ThreadingTCPServer):
    """Forwards each connection to `port` on loopback."""

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, port: int) -> None:
        super().__init__(("127.0.0.1", free_port()), _Connection)
        self.address = f"127.0.0.1:{self.server_address[1]}"
        self.port = port
        self.rewrites: dict[str, str] = {}
        """Addresses that are replaced in responses, each by one of the same length."""
        self.requests = bytearray()
        """All that clients have sent."""
        self.port_after_check: int | None = None
        """The next `GET /healthz` is the last request that is forwarded to the former port."""
        self._drops = 0.0
        self._clients: list[socket.socket] = []
        self._lock = threading.Lock()
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()

    def cut(self, *, drops: float = 0, port: int | None = None) -> None:
        """Ends all connections, drops the next `drops`, and forwards later ones to `port`."""
        with self._lock:
            self._drops, self.port = drops, port or self.port
            while self._clients:
                _shut_down(self._clients.pop())

    def admit(self, client: socket.socket) -> int | None:
        """Returns the port for a new connection, or None if it is dropped."""
        with self._lock:
            if self._drops > 0:
                self._drops -= 1
                return None
            self._clients.append(client)
            return self.port

    def on_request(self, client: socket.socket, data: bytes) -> None:
        with self._lock:
            self.requests += data
            if self.port_after_check is None or not data.startswith(b"GET /healthz"):
                return
            self.port, self.port_after_check = self.port_after_check, None
            for other in self._clients:
                if other is not client:
                    _shut_down(other)

    def stop(self) -> None:
        self.shutdown()
        self.server_close()
        self.cut(drops=float("inf"))


class _Connection(BaseRequestHandler):
    server: Relay

    def handle(self) -> None:
        if (port := self.server.admit(self.request)) is None:
            return
        with socket.create_connection(("127.0.0.1", port)) as node:
            for end in node, self.request:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
            responses = threading.Thread(target=self.copy_responses, args=(node,), daemon=True)
            responses.start()
            with contextlib.suppress(OSError):
                while data := self.request.recv(65536):
                    self.server.on_request(self.request, data)
                    node.sendall(data)
            _shut_down(node)
            responses.join()

    def copy_responses(self, node: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := node.recv(65536):
                for old, new in self.server.rewrites.items():
                    data = data.replace(old.encode(), new.encode())
                self.request.sendall(data)
        _shut_down(self.request)


def _shut_down(connection: socket.socket) -> None:
    with contextlib.suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
